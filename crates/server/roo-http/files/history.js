// Who has changed a node, page by page.

import { compare, fromBase64, isGzip, unpack } from './data.js';
import { h } from './dom.js';
import { t } from './i18n.js';
import { command, difference, note, when, who } from './parts.js';
import { get, Loaded } from './server.js';
import { dateTime } from './words.js';

const DEEDS = {
  created: (who) => t('{who} created this node', { who }),
  set: (who) => t('{who} changed the data', { who }),
  deleted: (who) => t('{who} deleted this node', { who }),
  acl: (who) => t('{who} changed the ACL', { who }),
};
const OPEN_CHANGES = 2;

/** `latest` has the first page, which changes while the node is open. */
export function nodeHistory(app, latest) {
  /** All pages, as they were when the last one was added. */
  const pages = new Loaded(app.render);
  const differences = new WeakMap();

  /** The first page with the older ones, unless there would be a gap between them. */
  function joined(first) {
    const older = pages.value;
    const last = first.history.at(-1)?.position;
    const isSame = older?.at === first.at && older.user === app.me.user;
    const end = isSame ? older.history.findIndex(({ position }) => position === last) : -1;
    return end < 0 ? first : { ...older, history: [...first.history, ...older.history.slice(end + 1)] };
  }

  const loadOlder = ({ at, history }) =>
    pages.load(async () => {
      const { user } = app.me;
      const page = await get('node', { path: at, before: history.at(-1).position });
      return { ...page, at, user, history: [...history, ...page.history] };
    });

  function entry(change, index) {
    const summary = [h.span(DEEDS[change.what](who(change))), when(change.at)];
    const rows = rowsOf(change);
    if (rows.length === 0) return h.div({ class: 'change' }, summary);
    // A link can't be part of a summary, which is a button.
    return [
      h.div({ class: 'change' }, summary),
      h.details({ open: index < OPEN_CHANGES }, h.summary(t('Differences')), difference(rows)),
    ];
  }

  function rowsOf(change) {
    if (!differences.has(change)) {
      const values = [change.before, change.after].map((text) => fromBase64(text ?? ''));
      const isSame = (change.before ?? '') === (change.after ?? '');
      const isPacked = values.some(isGzip);
      differences.set(change, isSame || isPacked ? [] : compare(...values));
      if (!isSame && isPacked) compareUnpacked(change, values);
    }
    return differences.get(change);
  }

  async function compareUnpacked(change, values) {
    const unpacked = values.map(async (value) => (isGzip(value) ? (await unpack(value)).bytes : value));
    differences.set(change, compare(...(await Promise.all(unpacked))));
    app.render();
  }

  /** How the history goes on, or why it doesn't. */
  function end(shown) {
    if (shown.has_older) {
      const more = () => pages.isLoading || loadOlder(shown);
      return h.div(
        h.button({ type: 'button', onclick: more }, pages.isLoading ? t('Loading') : t('Show older changes')),
      );
    }
    const time = dateTime(shown.history_from_at ?? 0);
    if (!shown.has_unread_logs) {
      return shown.history_from_at && h.p({ class: 'muted' }, t('The server’s logs begin at {time}.', { time }));
    }
    return [
      h.p({ class: 'muted' }, t('The console reads only the latest logs. To search the older ones, run:')),
      command(null, 'log', 'show', shown.at, '--data-dir', app.me.server.data_dir),
    ];
  }

  return (first) => {
    if (!first) return latest.error ? note('error', latest.error.message) : h.div({ class: 'waiting' });
    const shown = joined(first);
    return h.section(
      { class: 'past' },
      h.h2(t('History')),
      shown.history.length === 0
        ? h.p({ class: 'muted' }, t('No changes found.'))
        : h.ol(
            { class: 'history' },
            shown.history.map((change, index) => h.li({ key: change.position }, entry(change, index))),
          ),
      pages.error && shown.has_older && note('error', pages.error.message),
      end(shown),
    );
  };
}
