// What the console shows while a server is down.

import { strict as assert } from 'node:assert';

import { isDisconnected } from '../steps.js';

export default {
  async 'a lost server'({ page, open, ask }) {
    await open('');
    ask('kill another server');
    await page.getByRole('heading', { name: /Degraded: no response from server .; can't tolerate another failure/ }).waitFor();
    const rows = page.locator('.servers tbody tr');
    const lost = rows.filter({ hasText: 'Unreachable' });
    await lost.waitFor();
    assert.equal(await lost.locator('.yes').count(), 0);
    assert.equal(await rows.filter({ has: page.locator('.no') }).count(), 2);
    ask('start it again');
    await page.getByRole('heading', { name: 'Healthy: can tolerate 1 failure.' }).waitFor();
  },

  async 'a lost connection'({ page, open, ask }) {
    await open('#/');
    // These are only there once the page knows the ensemble.
    await page.locator('.charts').waitFor();
    await open('#/tree/shop/prices');
    await page.locator('.data').waitFor();
    ask('kill this server');
    await page.getByText('No connection to this server. Last updated at').waitFor();
    assert(await page.locator('.data', { hasText: 'tea' }).isVisible(), 'the last facts stay');
    await page.getByRole('link', { name: 'Ensemble' }).click();
    await page.getByRole('heading', { name: 'This server isn’t responding' }).waitFor();
    assert.equal(await page.locator('.yes').count(), 0);
    await isDisconnected(page, () => ask('start it again'));
  },
};
