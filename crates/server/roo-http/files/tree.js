// The tree: an outline or the results of a search, and beside it the node that is open.

import { focus, h } from './dom.js';
import { logCommand } from './history.js';
import { SENTENCE_GAP, t } from './i18n.js';
import { DIGEST_HINT, loginButton } from './login.js';
import { nodePage } from './node.js';
import { outline } from './outline.js';
import { command, note, remark, when, who } from './parts.js';
import { treeSearch } from './search.js';
import { get, Loaded } from './server.js';
import { childOf, dateTime, parentOf, shorten, treeLink, visible } from './words.js';

export function treePage(app) {
  let path = '/';
  const node = new Loaded(app.render);
  const slow = new Loaded(app.render);
  const details = nodePage(app, { reload: () => refresh(), slow });
  const tree = outline(app);
  const search = treeSearch(app);
  /** For whom the outline and the search were loaded. */
  let { user } = app.me;

  async function askNode(at) {
    try {
      return { at, ...(await get('tree', { path: at })) };
    } catch (error) {
      // The page of a node that is gone says who deleted it.
      if (error.status === 404) return { at, isMissing: true, total: 0, children: [] };
      throw error;
    }
  }

  /** After a login has ended, the names that it revealed must not stay on the screen. */
  function followLogin() {
    if (user === app.me.user) return false;
    ({ user } = app.me);
    tree.clear();
    search.clear();
    return true;
  }

  async function refresh() {
    if (followLogin()) tree.open(path);
    const at = path;
    await Promise.all([loadNode(at), loadSlow(at)]);
  }

  const loadNode = (at) => node.load(() => askNode(at)).then(() => showNode(at));
  const loadSlow = (at) => slow.load(async () => ({ at, ...(await get('node', { path: at })) }));

  const stamp = () => JSON.stringify([node.value?.isMissing, node.value?.stat]);

  /** The node may have changed after it was read, but before the server began to report changes. */
  async function check() {
    const at = path;
    const before = stamp();
    await loadNode(at);
    if (stamp() !== before) loadSlow(at);
  }

  function showNode(at) {
    // If a later request has replaced this one, the value may be from the last visit.
    if (at !== path || node.isLoading || node.error || node.value?.at !== at) return;
    details.show(node.value);
    tree.show(node.value);
  }

  /** Moves the focus to the results of the search, or into the outline. */
  function enter() {
    const first = document.querySelector('.results a');
    focus(first);
    return first ?? tree.enter();
  }

  function onKey(event) {
    if (event.key === 'ArrowDown' && event.target.matches('input') && enter()) event.preventDefault();
  }

  return {
    title: () => visible(shorten(path, 60)),
    refresh,
    check,
    path: () => path,
    open(route) {
      path = `/${route.rest.filter(Boolean).join('/')}`;
      followLogin();
      search.open(path);
      tree.open(path);
      return refresh();
    },
    onNode: refresh,
    enter,
    view() {
      // Until the next node has arrived, the last one stays, but nothing can be done with it.
      const isOpen = node.value?.at === path || (node.isLoading && !node.error);
      // After a login has ended, its nodes must not stay on the screen.
      const facts = isOpen && node.error?.status !== 403 ? node.value : null;
      const at = facts?.at ?? path;
      const isDirectory = at === '/' || facts?.total > 0;
      return [
        crumbs(at),
        commandFor(at, facts),
        h.div(
          { class: `tree${isDirectory ? ' is-directory' : ''}` },
          h.nav(
            { class: 'children', 'aria-label': t('Nodes#tree'), onkeydown: onKey },
            search.box(isDirectory ? at : parentOf(at)),
            search.isActive() ? search.view(path) : tree.view(),
            facts && slow.value?.at === at && !search.isActive() && deletedList(slow.value),
          ),
          h.article(
            { key: `node ${at}`, inert: at !== path, 'aria-busy': String(node.isLoading) },
            node.error && failure(node.error),
            facts ? details.view(facts) : !node.error && h.div({ class: 'waiting' }),
          ),
        ),
      ];
    },
  };

  function commandFor(at, facts) {
    if (search.isActive()) return search.command();
    if (facts?.isMissing) return logCommand(app, at);
    return command(app.address(), 'get', at);
  }

  function failure({ status, message }) {
    const isRefused = status === 403;
    // The server can't reject a wrong password of this scheme, so this is the first sign of one.
    const hint = isRefused && app.me.user?.startsWith('digest:') && [SENTENCE_GAP, DIGEST_HINT];
    const again = h.button({ type: 'button', onclick: refresh }, t('Try again'));
    return note('error', [message, hint], (isRefused && loginButton(app)) || again);
  }
}

function deletedList({ at: path, deleted, has_more_deleted: hasMore, ...logs }) {
  if (deleted.length === 0 && !hasMore) return null;
  const cause = (one) => {
    const values = { time: when(one.at), who: who(one) };
    if (one.what === 'ended') return t('{time}, when the session of {who} ended', values);
    return one.what === 'reaped' ? t('{time} by the server', values) : t('{time} by {who}', values);
  };
  // The server stops reading once it has a page of the node's own changes.
  const from = (logs.has_older || logs.has_unread_logs) && logs.history_from_at;
  return h.section(
    { key: 'deleted', class: 'deleted' },
    h.h2(t('Recently deleted children')),
    h.ul(
      deleted.map((one) =>
        h.li(
          { key: `${one.name} ${one.at}` },
          h.a({ href: treeLink(childOf(path, one.name)) }, h.bdi(shorten(visible(one.name), 40))),
          h.small(cause(one)),
        ),
      ),
    ),
    hasMore
      ? remark(t('More were deleted earlier. To find one, go to its path.'))
      : from && remark(t('Since {time}.', { time: dateTime(from) })),
  );
}

function crumbs(path) {
  const names = path === '/' ? [] : path.split('/').slice(1);
  const links = names.map((name, at) => {
    const to = `/${names.slice(0, at + 1).join('/')}`;
    const text = h.bdi(shorten(visible(name), 60));
    return h.li({ key: to }, h.a({ href: treeLink(to), 'aria-current': to === path && 'page' }, text));
  });
  return h.header(
    { class: 'heading crumbs' },
    h.h1(
      { tabindex: -1, 'aria-label': t('Node {path}', { path: visible(path) }) },
      h.ol(h.li({ key: '/' }, h.a({ href: '#/tree/', 'aria-label': t('Top of the tree') }, '/')), links),
    ),
  );
}
