// What is saved, how it differs from the running tree, and how to bring it back.

import { undoDelete } from './change.js';
import { h } from './dom.js';
import { t } from './i18n.js';
import { command, empty, heading, loaded, nodeLink, note, toast, when } from './parts.js';
import { get, Loaded, post } from './server.js';
import { ago, bytes, dateTime, duration, now, visible } from './words.js';

const LATE_MS = 60_000;
const KINDS = { added: t('created since then'), removed: t('missing now'), changed: t('changed since then') };

export function backupsPage(app) {
  const facts = new Loaded(app.render);
  const deleted = new Loaded(app.render);
  const differences = new Loaded(app.render);
  let chosen = null;
  let path = '/';
  let isSaving = false;
  const refresh = () => Promise.all([facts.load(() => get('backups')), deleted.load(() => get('undo'))]);

  async function save() {
    isSaving = true;
    app.render();
    try {
      await post('backups/save');
      toast(t('Snapshot saved'));
      await refresh();
    } catch (error) {
      toast(error.message);
    }
    isSaving = false;
    app.render();
  }

  const compare = () => differences.load(() => get('backups/compare', { name: chosen, path }));

  function choose(name) {
    chosen = name;
    differences.clear();
    app.replaceQuery({ name, path });
    compare();
  }

  async function restore() {
    try {
      const { restored } = await post('backups/restore', { name: chosen, path, apply: true });
      toast(t('Restored {count} node|Restored {count} nodes', { count: restored }));
      compare();
    } catch (error) {
      toast(error.message);
    }
  }

  return {
    title: () => t('Backups'),
    open(route) {
      chosen = route.query.get('name');
      path = route.query.get('path') ?? '/';
      differences.clear();
      if (chosen) compare();
      return refresh();
    },
    refresh,
    every: 10_000,
    view() {
      const canWrite = app.me.mode === 'write';
      const location = facts.value?.location;
      return [
        heading(...sentence(facts.value)),
        command(
          location ? null : app.address(),
          ...(location ? ['backup', 'check', location] : ['backup', 'save', 'monday.snapshot']),
        ),
        loaded(facts, refresh, ({ snapshots, restorable }) => [
          rangeSection(restorable),
          h.div(
            { class: 'section-head' },
            h.h2(t('Snapshots')),
            canWrite &&
              h.button(
                { type: 'button', disabled: isSaving, onclick: () => app.whileWriting(save) },
                isSaving ? t('Saving…') : t('Take a snapshot'),
              ),
          ),
          snapshots.length === 0 ? empty(t('No snapshots yet')) : table(snapshots, chosen, choose),
        ]),
        comparison(canWrite),
        deleted.value?.deleted.length > 0 && deletedTable(deleted.value.deleted, canWrite),
      ];
    },
  };

  function comparison(canWrite) {
    const submit = (event) => {
      event.preventDefault();
      const { value } = event.target.elements.since;
      choose(value ? String(new Date(value).getTime()) : chosen);
    };
    return h.section(
      { key: 'comparison' },
      h.h2(
        chosen ? t('What has changed since {moment}?', { moment: h.bdi(sinceWhen(chosen)) }) : t('What has changed?'),
      ),
      h.form(
        { class: 'line', onsubmit: submit },
        h.label(
          t('Path'),
          h.input({
            value: path,
            spellcheck: 'false',
            autocapitalize: 'off',
            oninput: (event) => {
              path = event.target.value;
            },
          }),
        ),
        h.label(t('Since'), h.input({ name: 'since', type: 'datetime-local', step: 1, required: !chosen })),
        h.button({ type: 'submit' }, t('Compare')),
      ),
      chosen &&
        loaded(differences, compare, ({ differences: all, cut }) =>
          all.length === 0
            ? empty(t('Nothing has changed'))
            : [
                h.ul(
                  { class: 'differences' },
                  all.map((one) =>
                    h.li(
                      { key: one.path, class: one.kind },
                      nodeLink(one.path),
                      h.span({ class: 'muted' }, KINDS[one.kind]),
                    ),
                  ),
                ),
                cut && h.p({ class: 'muted' }, t('There are more differences. Compare a smaller subtree to see them.')),
                canWrite &&
                  h.div(
                    h.button(
                      { type: 'button', onclick: () => app.whileWriting(restore) },
                      t('Restore the missing nodes in {path}', { path }),
                    ),
                    h.p({ class: 'muted' }, t('Nodes that have changed since then stay as they are.')),
                  ),
              ],
        ),
    );
  }

  function deletedTable(all, canWrite) {
    return h.section(
      { key: 'deleted' },
      h.h2(t('Deleted in the console')),
      h.ul(
        { class: 'differences' },
        all.map((one) =>
          h.li(
            { key: `${one.server} ${one.id}` },
            nodeLink(one.path),
            h.span(
              { class: 'muted' },
              t('{count} node|{count} nodes', { count: one.nodes }),
              ' · ',
              when(one.at),
              one.by && [' · ', h.bdi(visible(one.by))],
              ' · ',
              t('kept until {time}', { time: dateTime(one.until_at) }),
            ),
            canWrite &&
              h.button(
                { type: 'button', onclick: () => app.whileWriting(() => undoDelete(one, one.path, app)) },
                t('Undo'),
              ),
          ),
        ),
      ),
    );
  }
}

/** A snapshot’s name, or a moment: a time in ms, or a change. */
function sinceWhen(name) {
  if (/^\d+$/.test(name)) return dateTime(Number(name));
  return name.startsWith('0x') ? t('transaction {zxid}', { zxid: name }) : visible(name);
}

function sentence(value) {
  if (!value) return [t('Backups')];
  const { location, last_at: last, lag_ms: lag } = value;
  if (!location) {
    const advice = t('Set backup.url in zoo.cfg on every server to back up each change within seconds.');
    return [t('Continuous backup is off'), advice, 'yellow'];
  }
  const where = t('Location: {location}', { location });
  if (last === null) return [t('Nothing has been backed up yet'), where, 'yellow'];
  if (lag > LATE_MS) return [t('The backup is {duration} behind', { duration: duration(lag) }), where, 'red'];
  return [t('Last backup: {time}', { time: ago(last) }), where, 'green'];
}

/** The ranges of time that can be restored, on a common axis that ends now. */
function rangeSection(restorable) {
  const section = (...content) => h.section({ class: 'restorable' }, h.h2(t('What can be restored')), ...content);
  if (!restorable) return section(h.p({ class: 'muted' }, t('Reading the logs and the backup…')));
  const { local_from_at: local, backup, checked_at: checked } = restorable;
  const rows = [
    ...(local === null ? [] : [{ source: t('This server’s logs'), from_at: local, to_at: null }]),
    ...(backup ?? []).map((range) => ({ source: t('Continuous backup'), ...range })),
  ];
  const end = Math.max(now(), ...rows.map((row) => row.to_at));
  const start = Math.min(end - 1, ...rows.map((row) => row.from_at));
  const share = (at) => (at - start) / (end - start);
  // Times are shown in whole seconds, and both ends must be restorable.
  const from = (row) => Math.min(Math.ceil(row.from_at / 1000) * 1000, row.to_at ?? end);
  const item = (row) =>
    h.li(
      h.strong(row.source),
      h.span(
        t('{from} to {to}', {
          from: when(from(row), dateTime(from(row))),
          to: row.to_at === null ? t('now') : when(row.to_at, dateTime(row.to_at)),
        }),
      ),
      h.span({ class: 'muted' }, duration(Math.max(0, (row.to_at ?? end) - row.from_at))),
      h.span({ class: 'span', vars: { from: share(row.from_at), to: share(row.to_at ?? end) } }),
    );
  return section(
    rows.length > 0 ? h.ul(rows.map(item)) : h.p({ class: 'muted' }, t('Only the snapshots below.')),
    backup === null && note('warning', t('The continuous backup can’t be read. Run roo backup check to see why.')),
    backup?.length > 0 &&
      h.small(t('Each backup range ends at its last change. Checked {time}.', { time: ago(checked) })),
  );
}

function table(snapshots, chosen, choose) {
  const checks = { true: t('Verified'), false: t('Damaged'), null: t('Not checked') };
  return h.div(
    { class: 'scroll' },
    h.table(
      h.thead(
        h.tr(
          h.th(t('Snapshot')),
          h.th({ class: 'number' }, t('Taken')),
          h.th({ class: 'number' }, t('Size')),
          h.th(t('State')),
          h.th(h.span({ class: 'unseen' }, t('Actions'))),
        ),
      ),
      h.tbody(
        snapshots.map((one) =>
          h.tr(
            { key: one.name, class: one.name === chosen ? 'chosen' : '' },
            h.th({ scope: 'row' }, h.div(h.bdi(visible(one.name)), h.small(one.zxid))),
            h.td({ 'data-label': t('Taken'), class: 'number' }, when(one.at)),
            h.td({ 'data-label': t('Size'), class: 'number' }, bytes(one.bytes)),
            h.td({ 'data-label': t('State'), class: one.verified === false ? 'bad' : '' }, checks[one.verified]),
            h.td(
              { class: 'number' },
              h.button({ type: 'button', class: 'quiet', onclick: () => choose(one.name) }, t('Compare with now')),
            ),
          ),
        ),
      ),
    ),
  );
}
