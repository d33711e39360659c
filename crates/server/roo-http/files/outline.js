// The tree as an outline whose nodes expand in place. It follows WAI-ARIA's pattern for a tree view.

import { focus, h } from './dom.js';
import { t } from './i18n.js';
import { get, Loaded } from './server.js';
import { bytes, childOf, number, parentOf, shorten, treeLink, visible } from './words.js';

/** A list of children that is older than this is loaded again when another node is opened. */
const STALE_MS = 10_000;
/** How many of a node's ancestors are listed with their other children. */
const MOST_ANCESTORS = 32;
const STEPS = { ArrowDown: 1, ArrowUp: -1, PageDown: 15, PageUp: -15, Home: -Infinity, End: Infinity };

/** Moves the focus among elements. Returns whether the key is one that does so. */
export function moveFocus(key, elements) {
  if (!Object.hasOwn(STEPS, key)) return false;
  const next = elements.indexOf(document.activeElement) + STEPS[key];
  elements[Math.min(elements.length - 1, Math.max(0, next))]?.focus();
  return true;
}

/** The name of the child of `parent` that leads to a path, if there is one. */
function stepTowards(path, parent) {
  const prefix = childOf(parent, '');
  return path !== parent && path.startsWith(prefix) ? path.slice(prefix.length).split('/', 1)[0] : null;
}

export function outline(app) {
  /** The children of each expanded node. */
  const branches = new Map();
  /** The open node, and what the server has said about it. */
  let current = '/';
  let facts = null;
  /** The key of the row that Tab leads to. */
  let focused = null;
  let shouldScroll = false;

  function expand(path) {
    if (!branches.has(path)) branches.set(path, new Loaded(app.render));
    return branches.get(path);
  }

  const pageOf = ({ children, next, total }) => ({ children, next, total });
  const load = (path) => expand(path).load(async () => pageOf(await get('tree', { path })));

  function toggle(path) {
    if (!branches.has(path)) load(path);
    else for (const other of branches.keys()) if (other === path || stepTowards(other, path)) branches.delete(other);
    app.render();
  }

  async function loadMore(path) {
    const branch = branches.get(path);
    if (branch.isLoading) return;
    const shown = branch.value;
    if (branch.error && !shown?.next) return load(path);
    await branch.load(async () => {
      const page = pageOf(await get('tree', { path, after: shown.next }));
      return { ...page, first: shown.first ?? shown, children: [...shown.children, ...page.children] };
    });
    const first = branch.value.children[shown.children.length];
    if (!first || focused !== `more ${path}`) return;
    focused = childOf(path, first.name);
    app.afterRender(enter);
    app.render();
  }

  /** Replaces the first page of a list and keeps those that follow. */
  function joined(first, shown) {
    const end = first.next === null || !shown ? -1 : shown.children.findIndex(({ name }) => name === first.next);
    if (end < 0 || end === shown.children.length - 1) return first;
    return { ...first, first, children: [...first.children, ...shown.children.slice(end + 1)], next: shown.next };
  }

  /** Whether a list lacks a node that exists, or has one that doesn't. */
  function isOutdated(path, { children, next }) {
    const name = stepTowards(current, path);
    if (name === null) return false;
    const isListed = children.some((child) => child.name === name);
    return facts.isMissing ? isListed : !isListed && next === null;
  }

  const element = () => document.querySelector('.outline');

  /** Moves the focus into the tree. */
  function enter() {
    const row = element()?.querySelector('[tabindex="0"]');
    focus(row);
    return row;
  }

  /** Unlike `scrollIntoView`, this leaves the page where it is. */
  function scrollToCurrent() {
    const row = element()?.querySelector('[aria-current]');
    if (!row) return;
    const [inner, outer] = [row, element()].map((one) => one.getBoundingClientRect());
    if (inner.top < outer.top || inner.bottom > outer.bottom) element().scrollTop += inner.top - outer.top - 60;
    shouldScroll = [...branches.values()].some(({ isLoading }) => isLoading);
  }

  /** The rows below a node, from top to bottom. */
  function rowsBelow(parent, level, rows) {
    const { value, error, isLoading } = branches.get(parent);
    const children = [...(value?.children ?? [])];
    const add = (child, position) => {
      const path = childOf(parent, child.name);
      const own = facts?.at === path && facts.stat;
      const known = own ? { ...child, children: facts.total, bytes: own.bytes, ephemeral: own.owner !== null } : child;
      const isParent = known.children > 0 || branches.get(path)?.value?.total > 0 || (child.isAncestor ?? false);
      const isExpanded = isParent && branches.has(path);
      rows.push({ ...known, key: path, parent, level, position, total: value?.total, isParent, isExpanded });
      if (isExpanded) rowsBelow(path, level + 1, rows);
    };
    // A link may lead to a node that is far down in a long list, or below one that can't be listed.
    const name = stepTowards(current, parent);
    if (name && !facts?.isMissing && value?.next !== null && !children.some((child) => child.name === name)) {
      add({ name, isAncestor: childOf(parent, name) !== current && level < MOST_ANCESTORS });
    }
    for (const [index, child] of children.entries()) add(child, index + 1);
    if (error || value?.next) {
      const more = t('Show more of {count}', { count: value?.total });
      rows.push({ key: `more ${parent}`, parent, level, text: isLoading ? t('Loading') : (error?.message ?? more) });
    }
    return rows;
  }

  function onKey(event, rows) {
    if (event.altKey || event.ctrlKey || event.metaKey) return;
    const items = [...event.currentTarget.children];
    const index = items.indexOf(document.activeElement);
    const row = rows[index];
    if (!row) return;
    if (event.key === 'ArrowRight') {
      if (row.isParent && !row.isExpanded) toggle(row.key);
      else if (rows[index + 1]?.parent === row.key) items[index + 1].focus();
    } else if (event.key === 'ArrowLeft') {
      if (row.isExpanded) toggle(row.key);
      else items[rows.findIndex(({ key }) => key === row.parent)]?.focus();
    } else if (event.key === 'Enter' || event.key === ' ') {
      items[index].click();
    } else if (!moveFocus(event.key, items)) {
      return;
    }
    event.preventDefault();
  }

  function item(row, isFocused) {
    const common = {
      key: row.key,
      role: 'treeitem',
      tabindex: isFocused ? 0 : -1,
      'aria-level': row.level,
      vars: { level: row.level - 1 },
      onfocus() {
        focused = row.key;
        app.render();
      },
    };
    if (row.text) return h.div({ ...common, class: 'more', onclick: () => loadMore(row.parent) }, row.text);
    const onArrow = (event) => {
      event.preventDefault();
      toggle(row.key);
    };
    const children = row.children > 0 && t('{count} child|{count} children', { count: row.children });
    return h.a(
      {
        ...common,
        href: treeLink(row.key),
        title: visible(row.name),
        live: row.position && `${row.children} ${row.bytes}`,
        'aria-current': row.key === current && 'page',
        'aria-expanded': row.isParent && String(row.isExpanded),
        'aria-posinset': row.position,
        'aria-setsize': row.position && row.total,
      },
      h.span({ class: 'arrow', 'aria-hidden': 'true', onclick: row.isParent ? onArrow : null }),
      h.bdi(shorten(visible(row.name), 80)),
      row.ephemeral && h.span({ class: 'tag', title: t('Deleted when its session ends') }, t('ephemeral')),
      h.span({ class: 'muted', title: children }, children ? number(row.children) : row.bytes > 0 && bytes(row.bytes)),
    );
  }

  return {
    enter,

    /** Expands everything down to a node. */
    open(path) {
      [current, focused, shouldScroll] = [path, path, true];
      const names = path.split('/').slice(1, -1).slice(0, MOST_ANCESTORS);
      const ancestors = new Set(['/', ...names.map((_, index) => `/${names.slice(0, index + 1).join('/')}`)]);
      for (const ancestor of ancestors) expand(ancestor);
      for (const [other, { value, at, error }] of branches) {
        // Listing very many children is expensive, and would drop the later pages.
        const isStale = !value || error || (value.next === null && Date.now() - at > STALE_MS);
        if (other !== path && isStale) load(other);
      }
      facts = null;
      // Later pages aren't updated, so opening their node drops them.
      const own = expand(path);
      own.value = own.value?.first ?? own.value;
    },

    /** Takes over what the server says about the open node. */
    show(latest) {
      const own = branches.get(current);
      facts = latest;
      if (latest.isMissing || (latest.total === 0 && current !== '/')) branches.delete(current);
      else if (own && !own.isLoading) own.load(async () => joined(pageOf(latest), own.value));
      for (const [path, { value, isLoading }] of branches) {
        const isRelevant = !latest.isMissing || path === parentOf(current);
        if (value && !isLoading && isRelevant && isOutdated(path, value)) load(path);
      }
    },

    /** Forgets what another user was shown. */
    clear() {
      branches.clear();
      facts = null;
    },

    view() {
      const rows = branches.has('/') ? rowsBelow('/', 1, []) : [];
      if (rows.length === 0) return h.div({ class: 'waiting' });
      if (shouldScroll) queueMicrotask(scrollToCurrent);
      const stop = rows.find(({ key }) => key === focused) ?? rows[0];
      return h.div(
        { key: 'outline', class: 'outline', role: 'tree', 'aria-label': t('Nodes'), onkeydown: (e) => onKey(e, rows) },
        rows.map((row) => item(row, row === stop)),
      );
    },
  };
}
