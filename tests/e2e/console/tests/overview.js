// The first page.

import { strict as assert } from 'node:assert';

import { button } from '../steps.js';

export default {
  async 'may I restart this server?'({ page, open }) {
    await open('');
    await page.getByRole('heading', { name: 'Healthy: can tolerate 1 failure.' }).waitFor();
    const rows = page.locator('.servers tbody tr');
    assert.equal(await rows.count(), 3);
    assert.equal(await rows.filter({ hasText: 'Leader' }).count(), 1);
    await rows.filter({ hasText: 'Yes' }).nth(2).waitFor();
  },

  async 'the first page has the advice of roo doctor'({ page, open }) {
    const messages = { problems: [{ text: '<b>x</b>' }], why: { text: 'it hurts' }, advice: { text: 'fix it' } };
    const finding = { servers: ['2'], severity: 'warning', messages };
    const stream = '**/api/stream';
    await page.route(stream, async (route) => {
      const real = await (await page.request.get(new URL('ensemble', route.request().url()).href)).json();
      const settings = { servers: ['1', '2'], values: { snapCount: ['5000', null] } };
      const data = JSON.stringify({ ...real, state: 'yellow', findings: [finding], settings });
      await route.fulfill({ contentType: 'text/event-stream', body: `event: ensemble\ndata: ${data}\n\n` });
    });
    await open('');
    await page.locator('.findings li', { hasText: /<b>x<\/b>.*It hurts.*Fix it/ }).waitFor();
    await page.locator('.settings tbody tr', { hasText: /snapCount.*5000.*Not set/ }).waitFor();
    await page.locator('.servers tbody tr').nth(1).getByText('1 problem').waitFor();
    await page.unrouteAll({ behavior: 'ignoreErrors' });
  },

  async 'charts can be read'({ page, open, address }) {
    // The root of the admin port leads to the console.
    await open('', new URL('/', address).href);
    await page.locator('.chart').nth(8).waitFor();
    const memory = page.locator('.chart', { hasText: 'Memory' });
    await memory.locator('.value-tick', { hasText: 'MB' }).first().waitFor({ state: 'attached' });
    // Only the winner of the first election records it, and Apache's servers have no charts.
    const leader = page.locator('.servers tbody tr', { has: page.locator('.role.leader') });
    if ((await leader.innerText()).includes('RooKeeper'))
      await memory.locator('.election').first().waitFor({ state: 'attached' });
    const lines = memory.locator('.plot > svg path');
    const dashes = await lines.evaluateAll((all) => all.map((line) => getComputedStyle(line).strokeDasharray));
    assert(dashes.length > 1 && new Set(dashes).size === dashes.length, dashes.join('; '));
    const plot = memory.getByRole('slider');
    await plot.hover();
    await memory.locator('.tooltip', { hasText: /\d\d:\d\d:\d\d.*Server 1/ }).waitFor();
    await button(page, '24 h').click();
    await plot.press('End');
    await memory.locator('.tooltip', { hasText: /\d MB/ }).waitFor();
    assert.match(page.url(), /range=24h/);
    // The servers have only just started, but their lines begin at the left edge.
    await memory.locator('.plot > svg path[d^="M0 "]').first().waitFor({ state: 'attached' });
  },

  async 'each server has a page'({ page, open }) {
    await open('#/');
    await page.locator('.servers tbody a').nth(1).click();
    await page.getByRole('heading', { name: 'Server 2' }).waitFor();
    await page.locator('.chart').nth(8).waitFor();
    assert.equal(await page.locator('.servers tbody tr').count(), 1);
    assert.equal(await page.locator('.plot > svg path').count(), 9);
    await page.locator('.incidents').waitFor();
    await open('#/server/9');
    await page.getByRole('heading', { name: 'The ensemble has no such server' }).waitFor();
  },
};
