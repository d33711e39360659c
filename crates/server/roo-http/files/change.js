// Dialogs that change the tree. Each shows what it's about to do.

import { asJson, asText, compare, encode, fromBase64, toBase64 } from './data.js';
import { h } from './dom.js';
import { t } from './i18n.js';
import { calm, difference, note, openDialog, toast } from './parts.js';
import { get, post } from './server.js';
import { bytes, childOf, lastName, parentOf, shorten, treeLink, visible } from './words.js';

export function frame(title, close, submit, ...content) {
  const onsubmit = (event) => {
    event.preventDefault();
    submit();
  };
  return h.form(
    { onsubmit, autocomplete: 'off' },
    h.header(
      h.h2({ id: 'dialog-title' }, title),
      h.button({ type: 'button', class: 'quiet', 'aria-label': t('Close'), onclick: close }, '✕'),
    ),
    ...content,
  );
}

export const buttons = (close, text, isReady, more) =>
  h.footer(
    h.button({ type: 'button', onclick: close }, t('Cancel')),
    h.button({ type: 'submit', class: 'primary', disabled: !isReady, ...more }, text),
  );

export const place = (path) => h.p({ class: 'path muted' }, h.bdi(shorten(visible(path), 200)));

/** Runs a request of a dialog once, and keeps what went wrong. */
export function sender(refresh) {
  const state = { isBusy: false, error: null };
  state.send = async (run) => {
    if (state.isBusy) return;
    state.isBusy = true;
    state.error = null;
    refresh();
    try {
      await run();
    } catch (error) {
      state.error = error;
    }
    state.isBusy = false;
    refresh();
  };
  return state;
}

/** Text areas only have line feeds, so the value's own line ends are put back when saving. */
function lineEnds(text) {
  const end = text.includes('\r\n') ? '\r\n' : '\n';
  return { shown: text.replaceAll(end, '\n'), restore: (edited) => edited.replaceAll('\n', end) };
}

export function openEdit(facts, data, reload) {
  let base = { data, revision: facts.stat.revision };
  let hasConflict = false;
  const ends = lineEnds(asText(data));
  if (ends.shown.includes('\r') || ends.restore(ends.shown) !== asText(data)) {
    toast(t('This text has mixed line endings. Editing it here would change them.'));
    return;
  }
  let text = ends.shown;
  let sending = null;
  let showChanges = null;
  openDialog((refresh, close) => {
    sending ??= sender(refresh);
    showChanges ??= calm(refresh, 150);
    const after = encode(ends.restore(text));
    const isSame = toBase64(after) === toBase64(base.data);
    const wasJson = asJson(asText(base.data) ?? '') !== null;
    const save = () =>
      sending.send(async () => {
        try {
          await post('tree/set', { path: facts.at, revision: base.revision, data: toBase64(after) });
        } catch (error) {
          if (error.status !== 409) throw error;
          const latest = await get('tree', { path: facts.at });
          base = { data: fromBase64(latest.data), revision: latest.stat.revision };
          hasConflict = true;
          return;
        }
        close();
        toast(t('Saved'));
        reload();
      });
    return frame(
      t('Edit data'),
      close,
      save,
      place(facts.at),
      h.textarea({
        'data-first': true,
        'aria-label': t('Data'),
        spellcheck: 'false',
        value: text,
        oninput: (event) => {
          text = event.target.value;
          showChanges();
        },
      }),
      hasConflict &&
        note(
          'warning',
          t(
            'This node was changed in the meantime. The differences below are from its new value, which saving replaces.',
          ),
        ),
      wasJson && asJson(text) === null && note('warning', t('This is no longer valid JSON.')),
      h.h3(t('Differences')),
      h.div(
        { class: 'changes' },
        isSame ? h.p({ class: 'muted' }, t('None yet')) : difference(compare(base.data, after)),
      ),
      sending.error && note('error', sending.error.message),
      buttons(close, sending.isBusy ? t('Saving…') : t('Save'), !isSame && !sending.isBusy),
    );
  });
}

export function openCreate(parent) {
  const fields = { name: '', data: '', mode: 'persistent' };
  let sending = null;
  openDialog((refresh, close) => {
    sending ??= sender(refresh);
    const set = (name) => (event) => {
      fields[name] = event.target.value;
      refresh();
    };
    const isSequential = fields.mode === 'sequential';
    const isValid = isSequential
      ? !fields.name.includes('/')
      : /^[^/]+$/.test(fields.name) && !/^\.\.?$/.test(fields.name);
    const create = () =>
      sending.send(async () => {
        const path = childOf(parent, fields.name);
        const created = await post('tree/create', { path, data: toBase64(encode(fields.data)), mode: fields.mode });
        close();
        toast(t('Created#done'));
        location.hash = treeLink(created.path);
      });
    return frame(
      t('New child'),
      close,
      create,
      place(parent),
      h.label(
        t('Name'),
        h.input({
          'data-first': true,
          value: fields.name,
          oninput: set('name'),
          spellcheck: 'false',
          autocapitalize: 'off',
        }),
      ),
      h.label(
        { class: 'check' },
        h.input({
          type: 'checkbox',
          checked: isSequential,
          onchange: (event) => {
            fields.mode = event.target.checked ? 'sequential' : 'persistent';
            refresh();
          },
        }),
        t('Append a sequence number'),
      ),
      h.label(t('Data'), h.textarea({ class: 'short', value: fields.data, oninput: set('data'), spellcheck: 'false' })),
      sending.error && note('error', sending.error.message),
      buttons(close, t('Create'), isValid && !sending.isBusy),
    );
  });
}

export function openDelete(path) {
  const name = lastName(path);
  let typed = '';
  let subtree = null;
  let sending = null;
  openDialog((refresh, close) => {
    if (!sending) {
      sending = sender(refresh);
      sending.send(async () => {
        subtree = await get('tree/subtree', { path });
      });
    }
    const isAlone = subtree?.nodes === 1;
    const remove = () =>
      sending.send(async () => {
        await post('tree/delete', { path, name: isAlone ? name : typed, nodes: subtree.nodes, zxid: subtree.zxid });
        close();
        location.hash = treeLink(parentOf(path));
        toast(t('Deleted {count} node|Deleted {count} nodes', { count: subtree.nodes }));
      });
    return frame(
      isAlone ? t('Delete this node') : t('Delete this node and everything below it'),
      close,
      remove,
      place(path),
      h.div({ class: 'facts' }, subtree ? subtreeFacts(subtree) : !sending.error && h.div({ class: 'waiting' })),
      subtree &&
        !isAlone &&
        h.label(
          h.span(t('To confirm, type {name}', { name: h.strong(h.bdi(visible(name))) })),
          h.input({
            value: typed,
            spellcheck: 'false',
            autocapitalize: 'off',
            ref: (element) => element.focus(),
            oninput: (event) => {
              typed = event.target.value;
              refresh();
            },
          }),
        ),
      sending.error && note('error', sending.error.message),
      buttons(close, t('Delete'), subtree && (isAlone || typed === name) && !sending.isBusy, {
        class: 'primary danger',
      }),
    );
  });
}

function subtreeFacts({ nodes, bytes: size, ephemerals, examples }) {
  const others = nodes - 1 - examples.length;
  return [
    h.p(
      t('{count} node, {size}.|{count} nodes, {size}.', { count: nodes, size: bytes(size) }),
      ' ',
      t(
        'As long as the server’s latest logs contain the deletion, you can undo it on the node’s page. For more than 64 MiB, you need roo restore.',
      ),
    ),
    ephemerals > 0 &&
      note('warning', [
        t('{count} node is ephemeral.|{count} nodes are ephemeral.', { count: ephemerals }),
        ' ',
        t('Running clients may lose a lock or their registration, and these nodes can’t be restored.'),
      ]),
    nodes > 1 &&
      h.ul(
        { class: 'examples', tabindex: 0 },
        examples.map((example) => h.li({ key: example }, h.bdi(shorten(visible(example), 100)))),
        others > 0 && h.li({ class: 'muted' }, t('{count} more', { count: others })),
      ),
  ];
}

/** A toast is gone too soon for the news that something is still missing. */
function reportRestored({ restored, skipped, earlier }, path) {
  const title = t('Restored {count} node|Restored {count} nodes', { count: restored });
  if (skipped + earlier === 0) return toast(title);
  openDialog((refresh, close) =>
    frame(
      title,
      close,
      close,
      place(path),
      skipped > 0 &&
        note(
          'warning',
          t('Not restored, because they were ephemeral or you can’t read them: {count}.', { count: skipped }),
        ),
      earlier > 0 &&
        note('warning', [
          t('Not restored, because they were deleted separately in the hour before: {count}.', { count: earlier }),
          ' ',
          t('To get them back, use the commands under Backups.'),
        ]),
      h.footer(h.button({ type: 'submit', class: 'primary' }, t('Close'))),
    ),
  );
}

/** Restores the node that a change has deleted, with the descendants that were deleted along with it. */
export async function undelete(zxid, path, app) {
  const from = location.hash;
  try {
    reportRestored(await post('tree/undelete', { zxid, path }), path);
    // Somebody may have gone on to another page meanwhile.
    if (location.hash === from) location.hash = treeLink(path);
    app.refresh();
  } catch (error) {
    toast(error.message);
  }
}
