// The page Events, with events that would take hours to stage.

import { strict as assert } from 'node:assert';

import { checkAccessibility } from '../steps.js';

const closed = { id: 'loss.closed', text: 'the connection to server 3 was closed', fields: { leader: '3' } };
const absent = { id: 'silence.not_connected', text: "it isn't connected" };
const role = { id: 'role.following', text: 'following' };
const slow = { client: '[::1]:5', session: '0x1', op: 'a', total_ms: '1200', commit_ms: '9' };
const changes = [{ id: 'member.added', text: 'added server 4', fields: { server: '4' } }];
const voters = { id: 'servers', text: 'servers 1 and 4', fields: { names: ['1', '4'] } };

/** Second, server, kind, id, fields and text. The console doesn't depend on the words of a text. */
const EVENTS = [
  [0, 1, 'ensemble', 'no_leader', { cause: closed }, 'no leader'],
  [0, 2, 'ensemble', 'elected', { epoch: '2', ms: '44', cause: closed }, 'elected leader'],
  [0, 1, 'ensemble', 'leader_found', { role, leader: '2', epoch: '2', ms: '40' }, 'following server 2'],
  [1, 2, 'ensemble', 'server_lost', { server: '3', cause: absent }, 'lost server 3'],
  [90, 1, 'session_expired', 'session_expired', { ...slow, silence: '5.2s', nodes: '1' }, 'session 0x1 expired'],
  [91, 2, 'session_expired', 'session_expired.unknown_client', { session: '0x2', nodes: '0' }, 'session 0x2 expired'],
  [200, 1, 'log', 'slow_request', slow, 'slow request op=a'],
  [300, 2, 'log', 'slow_request', slow, 'slow request op=b'],
  [400, 1, 'log', undefined, undefined, 'a <b>rare</b> warning'],
  [3600, 3, 'process', 'started', { version: '0.6.0' }, 'started RooKeeper 0.6.0'],
  [3700, 2, 'ensemble', 'server_back', { server: '3', time: '61m' }, 'server 3 is back'],
  [7200, 2, 'ensemble', 'members_changed', { changes, voters }, 'the members changed'],
];

async function openEvents({ newPage, address }, locale) {
  const page = await newPage({ locale });
  const events = EVENTS.map(([second, server, kind, id, fields, text]) => {
    return { at: Date.UTC(2026, 0, 1, 0, 0, second), server, kind, id, fields, text, level: 'warning' };
  }).reverse();
  await page.route('**/api/log*', (route) => route.fulfill({ json: { events } }));
  await page.goto(`${address}#/events`);
  await page.locator('.incidents').waitFor();
  for (const entry of await page.locator('.incidents summary').all()) await entry.click();
  return page;
}

export default {
  async 'one incident is one entry'(context) {
    const page = await openEvents(context, 'en-US');
    const sizes = await page.locator('.events').evaluateAll((lists) => lists.map((list) => list.children.length));
    assert.deepEqual(sizes, [1, 1, 2, 2, 6]);
    assert.match(await page.locator('.incidents summary').last().innerText(), /Lost server 3.*Server 3 is back/s);
    await checkAccessibility(page);
    await page.close();
  },

  async 'events are translated'(context) {
    const page = await openEvents(context, 'zh-CN');
    const quoted = await page.locator('.events [lang=en]').innerText();
    assert.equal(quoted, 'a <b>rare</b> warning');
    const text = (await page.locator('.incidents').innerText()).replaceAll(quoted, '');
    assert.doesNotMatch(text.replace(/RooKeeper|Leader|epoch/g, ''), /[a-z]{3}/);
    await page.close();
  },
};
