// Logging in and out.

import { strict as assert } from 'node:assert';
import { createHash } from 'node:crypto';

import { button, isDisconnected, logIn } from '../steps.js';

export default {
  async 'a login shows protected nodes until it ends'({ page, open, ask, address }) {
    const id = `ann:${createHash('sha1').update('ann:secret').digest('base64')}`;
    const node = { text: 'for ann', acl: [{ scheme: 'digest', id, permissions: 'cdrwa' }] };
    const headers = { 'Content-Type': 'application/json' };
    const created = await fetch(new URL('/v1/nodes/private', address), {
      method: 'POST',
      headers,
      body: JSON.stringify(node),
    });
    assert(created.ok, await created.text());
    await open('#/tree/private');
    await button(page.locator('article'), 'Log in').click();
    await logIn(page, 'wrong');
    await page.locator('article').getByText('Permission denied').waitFor();
    await button(page.locator('.side'), 'Log out').click();
    await button(page.locator('.side'), 'Log in').click();
    await logIn(page, 'secret');
    const secret = page.locator('.data', { hasText: 'for ann' });
    await secret.waitFor();
    // Another tab has the same login.
    const tab = await page.context().newPage();
    await tab.goto(address);
    await button(tab.locator('.side'), 'Log out').click();
    await button(tab.locator('.side'), 'Log in').waitFor();
    await tab.close();
    await page.locator('.crumbs').getByRole('link', { name: 'Top of the tree' }).click();
    await page.locator('.children').getByRole('treeitem', { name: 'private' }).click();
    await button(page.locator('#toast'), 'Log in').click();
    await logIn(page, 'secret');
    await secret.waitFor();
    // A restarted server knows no logins.
    ask('kill this server');
    await isDisconnected(page, () => ask('start it again'));
    await page.getByText('Your login has expired').waitFor();
    await secret.waitFor({ state: 'detached' });
  },

  async 'a login ends by itself'({ page, open, ask, other }) {
    if (!other) return;
    await open('#/tree/private', other);
    ask('restart another server with short logins');
    await isDisconnected(page, () => {});
    await button(page.locator('article'), 'Log in').click();
    await logIn(page, 'secret');
    const secret = page.locator('.data', { hasText: 'for ann' });
    await secret.waitFor();
    await page.getByText('Your login has expired').waitFor();
    await secret.waitFor({ state: 'detached' });
    // The page continues where it was.
    await button(page.locator('#toast'), 'Log in').click();
    await logIn(page, 'secret');
    await secret.waitFor();
  },
};
