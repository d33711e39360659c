// The page Events, with events that would take hours to stage.

import { strict as assert } from 'node:assert';

import { checkAccessibility } from '../steps.js';

/** Second, server, kind and text. */
const EVENTS = [
  [0, 1, 'ensemble', 'no leader: the connection to server 3 was closed'],
  [0, 2, 'ensemble', 'elected leader for epoch 2 in 44 ms: the connection to server 3 was closed'],
  [0, 1, 'ensemble', 'following server 2 in epoch 2 after 40 ms without a leader'],
  [1, 2, 'ensemble', "lost server 3: it isn't connected"],
  [90, 1, 'session_expired', 'session 0x1 of [::1]:5 (al) expired 5.2s after its last contact, with 1 ephemeral node'],
  [91, 2, 'session_expired', 'session 0x2 expired, with 0 ephemeral nodes'],
  [200, 1, 'log', 'slow request op=a ms=1200'],
  [300, 2, 'log', 'slow request op=b ms=900'],
  [400, 1, 'log', 'a <b>rare</b> warning'],
  [3600, 3, 'process', 'started RooKeeper 0.5.0'],
  [3700, 2, 'ensemble', 'server 3 is back after 61m'],
  [7200, 2, 'ensemble', 'the members changed: removed server 3, added server 4; voters: servers 1, 2 and 4'],
];

async function openEvents({ newPage, address }, locale) {
  const page = await newPage({ locale });
  const events = EVENTS.map(([second, server, kind, text]) => {
    return { at: Date.UTC(2026, 0, 1, 0, 0, second), server, kind, text, level: 'warning' };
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
    const text = (await page.locator('.incidents').innerText()).replace(quoted, '');
    assert.doesNotMatch(text.replace(/RooKeeper|Leader|epoch/g, ''), /[a-z]{3}/);
    await page.close();
  },
};
