// One node: its data, who changed it, and everything else that is known about it.

import { aclList, openAcl } from './acl.js';
import { openCreate, openDelete, openEdit, undelete } from './change.js';
import { asText, dataView, fromBase64, isGzip, unpack, viewsOf } from './data.js';
import { h } from './dom.js';
import { nodeHistory } from './history.js';
import { t } from './i18n.js';
import { contenders, membership } from './locks.js';
import { copy, empty, plainList, when, who } from './parts.js';
import { get, Loaded } from './server.js';
import { bytes, dateTime, hostOf, number, parentOf } from './words.js';

/** Recipes give the nodes of their clients numbers with ten digits. */
const SEQUENTIAL = /\d{10}$/;

export function nodePage(app, { reload, slow }) {
  /** What the data is, found once per value. */
  let content = { source: null, views: [], unpacked: null };
  let chosen = null;
  const locks = new Loaded(app.render);
  let lockPath = null;
  const history = nodeHistory(app, slow);

  async function read(facts) {
    const data = fromBase64(facts.data);
    const next = { source: facts.data, path: facts.at, data, views: viewsOf(data, facts.cut), unpacked: null };
    if (isGzip(data)) {
      next.unpacked = await unpack(data);
      if (!next.unpacked.isDamaged || next.unpacked.bytes.length > 0) {
        next.views = [
          ...viewsOf(next.unpacked.bytes, next.unpacked.isCut),
          { ...next.views.at(-1), name: t('Compressed') },
        ];
      }
    }
    content = next;
    app.render();
  }

  return {
    /** Takes over what the server says about the open node. */
    show(facts) {
      if (facts.isMissing) return;
      if (facts.data !== content.source || facts.at !== content.path) read(facts);
      const isLock = facts.children.some(({ name, ephemeral }) => ephemeral && SEQUENTIAL.test(name));
      if (!isLock) {
        lockPath = null;
      } else {
        lockPath = facts.at;
        locks.load(() => get('locks', { path: facts.at }));
      }
    },

    view(facts) {
      const more = slow.value?.at === facts.at ? slow.value : null;
      if (facts.isMissing) return [more && missing(facts, more), history(more)];
      const held = lockPath === facts.at && locks.value?.locks.find(({ path }) => path === facts.at);
      return [
        lead(facts, more),
        held && h.div({ class: 'note info' }, contenders(held)),
        facts.member && h.div({ class: 'note info' }, membership({ ...facts.member, address: more?.owner?.address })),
        h.section(h.div({ class: 'section-head' }, h.h2(t('Data')), tabs(facts), actions(facts)), data(facts)),
        h.div({ class: 'columns' }, details(facts), h.div(access(facts), watchers(more))),
        history(more),
      ];
    },
  };

  function lead(facts, more) {
    const { stat } = facts;
    const last = more?.history?.[0];
    const isSame = last && last.zxid === stat.mzxid && last.what !== 'acl';
    const owner = more?.owner;
    if (stat.modified_at === 0) return h.p({ class: 'lead' }, t('This node has existed from the start.'));
    const values = { time: when(stat.modified_at), who: isSame && who(last) };
    const created = isSame ? t('Created {time} by {who}.', values) : t('Created {time}.', values);
    const changed = isSame ? t('Changed {time} by {who}.', values) : t('Changed {time}.', values);
    return h.p(
      { class: 'lead' },
      stat.version === 0 ? created : changed,
      ' ',
      stat.owner &&
        (isSame && last.session === stat.owner
          ? t('It will be deleted when this client’s session ends.')
          : t('It will be deleted when the session of {who} ends.', { who: who(owner ?? { session: stat.owner }) })),
    );
  }

  function missing(facts, more) {
    const last = more.history?.find(({ what }) => what === 'deleted');
    if (last) {
      const values = { time: when(last.at), who: who(last), host: hostOf(last.address) };
      return h.div(
        { class: 'answer' },
        h.p(
          last.user && last.address
            ? t('Deleted {time} by {who} from {host}.', values)
            : t('Deleted {time} by {who}.', values),
        ),
        h.p(
          { class: 'muted' },
          `${dateTime(last.at)} · `,
          h.a(
            { href: `#/backups?${new URLSearchParams({ before: last.zxid, path: parentOf(facts.at) })}` },
            t('What else has changed since?'),
          ),
        ),
        app.me.mode === 'write' &&
          h.button(
            { type: 'button', onclick: () => app.whileWriting(() => undelete(last.zxid, facts.at, app)) },
            t('Restore'),
          ),
      );
    }
    return empty(t('This node doesn’t exist'), t('The server’s latest logs don’t mention it.'));
  }

  function tabs(facts) {
    if (facts.masked || content.path !== facts.at || content.data.length === 0) return null;
    const open = openView();
    const choose = (name) => {
      chosen = name;
      app.render();
    };
    return h.div(
      { class: 'tabs', role: 'group', 'aria-label': t('Show as') },
      content.views.map(({ name }) =>
        h.button(
          { key: name, type: 'button', 'aria-pressed': String(name === open.name), onclick: () => choose(name) },
          name,
        ),
      ),
    );
  }

  function openView() {
    return content.views.find(({ name }) => name === chosen) ?? content.views[0];
  }

  function actions(facts) {
    const isText = content.path === facts.at && asText(content.data) !== null && !facts.cut && !facts.masked;
    const canEdit = app.me.mode === 'write';
    const button = (text, run, more) =>
      h.button({ type: 'button', onclick: () => app.whileWriting(run), ...more }, text);
    return h.div(
      { class: 'actions' },
      !facts.masked &&
        facts.stat.bytes > 0 &&
        h.button(
          { type: 'button', class: 'quiet', onclick: (event) => copy(openView().text, event.currentTarget) },
          t('Copy'),
        ),
      canEdit && [
        button(t('Edit'), () => openEdit(facts, content.data, reload), {
          disabled: !isText,
          title: isText ? undefined : t('Only text can be edited here'),
        }),
        button(t('New child'), () => openCreate(facts.at)),
        facts.at !== '/' && button(t('Delete'), () => openDelete(facts.at), { class: 'danger' }),
      ],
    );
  }

  function data(facts) {
    if (facts.masked) return empty(t('Masked'), t('The setting console.mask hides this value.'));
    if (content.path !== facts.at) return h.div({ class: 'waiting' });
    if (content.data.length === 0) return h.p({ class: 'muted' }, t('This node has no data.'));
    const { unpacked } = content;
    return [
      dataView(openView()),
      facts.cut &&
        h.p({ class: 'muted' }, t('Only the beginning is shown ({size} in total).', { size: bytes(facts.stat.bytes) })),
      unpacked && h.p({ class: 'muted' }, unpackedText(unpacked, facts.stat.bytes)),
    ];
  }

  function access(facts) {
    const edit = {
      type: 'button',
      disabled: !facts.acl_is_editable,
      title: !facts.acl_is_editable && t('Requires the admin permission, and at most 200 entries'),
      onclick: () => app.whileWriting(() => openAcl(facts, reload)),
    };
    return h.section(
      h.div(
        { class: 'section-head' },
        h.h2('ACL'),
        app.me.mode === 'write' && h.div({ class: 'actions' }, h.button(edit, t('Edit ACL'))),
      ),
      aclList(facts.acl),
    );
  }
}

function unpackedText({ bytes: all, isCut, isDamaged }, size) {
  const [packed, unpacked] = [bytes(size), bytes(all.length)];
  if (isDamaged) return t('The gzip data is damaged after {unpacked}.', { unpacked });
  if (isCut) return t('Decompressed with gzip, from {packed} to more than {unpacked}.', { packed, unpacked });
  return t('Decompressed with gzip, from {packed} to {unpacked}.', { packed, unpacked });
}

function details({ stat, total }) {
  const fact = (name, ...value) => [h.dt(name), h.dd(value)];
  const hasTimes = stat.modified_at !== 0;
  return h.section(
    h.div({ class: 'section-head' }, h.h2(t('Details'))),
    h.dl(
      hasTimes && fact(t('Created#time'), dateTime(stat.created_at), h.small(`czxid ${stat.czxid}`)),
      hasTimes && fact(t('Modified'), dateTime(stat.modified_at), h.small(`mzxid ${stat.mzxid}`)),
      fact(t('Size'), bytes(stat.bytes)),
      fact(t('Data version'), number(stat.version)),
      fact(t('ACL version'), number(stat.acl_version)),
      fact(t('Children'), number(total), h.small(`cversion ${stat.children_version}, pzxid ${stat.pzxid}`)),
      stat.owner && fact(t('Session'), who({ session: stat.owner })),
    ),
  );
}

function watchers(more) {
  if (!more?.watchers) return null;
  return h.section(
    h.h2(t('Watched by')),
    plainList(more.watchers.map((client) => h.li({ key: client.session }, who(client)))),
  );
}
