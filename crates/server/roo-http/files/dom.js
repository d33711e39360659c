// Describes the page as a tree of plain objects, and changes the document where two trees differ.
// Text is only ever inserted as text, so names and data from the server can't become markup.

const SVG = 'http://www.w3.org/2000/svg';
const PROPERTIES = new Set(['value', 'checked', 'disabled', 'hidden', 'open', 'selected', 'indeterminate']);
const OWN = new Set(['key', 'ref', 'vars', 'live']);

/**
 * Describes elements: `h.p({ class: 'muted' }, 'text', h.b('more'))`. A missing child keeps its place,
 * so that its siblings keep their focus.
 * @type {Partial<Record<keyof HTMLElementTagNameMap | keyof SVGElementTagNameMap, (...parts: unknown[]) => object>>}
 */
export const h = new Proxy(
  {},
  {
    get(_, tag) {
      return (first, ...others) => {
        const hasProps = Object.getPrototypeOf(first ?? 0) === Object.prototype && !('tag' in first);
        const kids = hasProps ? others : [first, ...others];
        return { tag, props: hasProps ? first : {}, kids: kids.flat(Infinity).map(describe) };
      };
    },
  },
);

function describe(kid) {
  if (kid === null || kid === undefined || typeof kid === 'boolean') return { text: '' };
  return typeof kid === 'object' ? kid : { text: String(kid) };
}

/** Shows these children in an element, instead of those of the last call. */
export function show(element, kids) {
  const next = [kids].flat(Infinity).map(describe);
  change(element, element.shown ?? [], next, false);
  element.shown = next;
}

function create(node, isSvg) {
  if (node.tag === undefined) return (node.dom = document.createTextNode(node.text));
  const inSvg = isSvg || node.tag === 'svg';
  const element = inSvg ? document.createElementNS(SVG, node.tag) : document.createElement(node.tag);
  node.dom = element;
  // A select takes its value only once it has its options.
  element.append(...node.kids.map((kid) => create(kid, inSvg)));
  setAll(element, {}, node.props);
  if (node.props.ref) queueMicrotask(() => node.props.ref(element));
  return element;
}

function setAll(element, before, after) {
  for (const name of Object.keys(before)) if (!(name in after)) set(element, name, undefined);
  for (const [name, value] of Object.entries(after)) {
    const isInput = name === 'value' && element.value !== value;
    if (before[name] !== value || isInput) set(element, name, value);
  }
}

function set(element, name, value) {
  if (name === 'vars') {
    // The content security policy forbids style attributes, but not this.
    for (const [key, text] of Object.entries(value ?? {})) element.style.setProperty(`--${key}`, text);
  } else if (OWN.has(name)) {
    return;
  } else if (name.startsWith('on') || PROPERTIES.has(name)) {
    element[name] = value ?? (name.startsWith('on') ? null : '');
  } else if (value === undefined || value === null || value === false) {
    element.removeAttribute(name);
  } else {
    element.setAttribute(name, value === true ? '' : value);
  }
}

function change(element, before, after, isSvg) {
  const keyed = new Map();
  const others = [];
  const keys = new Set(after.map((next) => next.props?.key));
  for (const old of before) {
    if (old.props?.key === undefined) others.push(old);
    else if (keys.has(old.props.key)) keyed.set(old.props.key, old);
    // If it stayed until the end, those behind it would be moved, and lose the focus.
    else old.dom.remove();
  }
  let at = 0;
  let place = element.firstChild;
  for (const next of after) {
    const key = next.props?.key;
    let old = key === undefined ? others[at] : keyed.get(key);
    if (key === undefined) at += 1;
    if (old && old.tag !== next.tag) old = undefined;
    if (old) {
      update(old, next, isSvg);
      old.isKept = true;
    } else {
      create(next, isSvg);
    }
    if (next.dom === place) place = place.nextSibling;
    else element.insertBefore(next.dom, place);
  }
  for (const old of before) if (!old.isKept) old.dom.remove();
}

function update(old, next, isSvg) {
  const dom = (next.dom = old.dom);
  if (next.tag === undefined) {
    if (old.text !== next.text) dom.data = next.text;
    return;
  }
  change(dom, old.kids, next.kids, isSvg || next.tag === 'svg');
  setAll(dom, old.props, next.props);
  const { live } = next.props;
  if (live !== undefined && old.props.live !== undefined && old.props.live !== live) lightUp(dom);
}

/** Shows briefly that something has changed. */
export function lightUp(element) {
  element.animate?.([{ backgroundColor: 'var(--changed)' }, { backgroundColor: 'transparent' }], {
    duration: 1600,
    easing: 'ease-out',
  });
}

/**
 * Moves the focus to an element, if there is one.
 * @param {Element | null | undefined} element
 * @param {FocusOptions} [options]
 */
export function focus(element, options) {
  if (element instanceof HTMLElement || element instanceof SVGElement) element.focus(options);
}
