// The tree, its nodes, and locks.

import { strict as assert } from 'node:assert';

import { allowChanges, button } from '../steps.js';

const row = (page, name) => page.locator('.outline a', { hasText: name });

export default {
  async 'who holds this lock?'({ page, open }) {
    await open('');
    await page.getByRole('link', { name: 'Locks' }).click();
    const lock = page.locator('.locks > li', { hasText: '/locks/reindex' });
    await lock.locator('li', { hasText: 'Held by' }).filter({ hasText: 'host-1' }).waitFor();
    await lock.locator('li', { hasText: 'Waiting' }).filter({ hasText: 'host-2' }).waitFor();
    // The lock's node says the same.
    await lock.getByRole('link', { name: '/locks/reindex' }).click();
    await page.locator('article').getByText('Held by host-1').waitFor();
  },

  async 'who deleted this?'({ page, open }) {
    await open('');
    await page.keyboard.press('g');
    await page.keyboard.type('/shop/hours');
    await page.keyboard.press('Enter');
    const answer = page.locator('.answer');
    await answer.getByText(/Deleted .* by .*127\.0\.0\.1/).waitFor();
    await page.locator('.history .removed', { hasText: '9-18' }).waitFor();
    // Somebody who only knows the parent finds it there.
    await open('#/tree/shop');
    await page.locator('.deleted').getByRole('link', { name: 'hours' }).click();
    await answer.waitFor();
    // Without the history, the page says so once.
    const details = '**/api/node?*';
    await page.route(details, (route) => route.abort());
    await open('#/tree/shop/never');
    const errors = page.locator('main .note.error');
    await errors.first().waitFor();
    assert.equal(await errors.count(), 1);
    await page.unroute(details);
  },

  async 'the keyboard is enough'({ page, open }) {
    await open('');
    await page.keyboard.press('2');
    await row(page, 'shop').waitFor();
    await page.keyboard.press('ArrowDown');
    await page.keyboard.press('End');
    const names = await page.locator('.outline bdi').allInnerTexts();
    for (const _ of names.slice(names.indexOf('shop') + 1)) await page.keyboard.press('ArrowUp');
    // A node expands in place, without being opened.
    await page.keyboard.press('ArrowRight');
    await row(page, 'prices').waitFor();
    assert(await row(page, 'many').isVisible());
    assert.equal(await page.evaluate(() => location.hash), '#/tree/');
    await page.keyboard.press('ArrowRight');
    await page.locator('.outline :focus', { hasText: 'binary' }).waitFor();
    await page.keyboard.press('Enter');
    await page.locator('.data', { hasText: 'fe ff' }).waitFor();
    await page.keyboard.press('ArrowLeft');
    await page.keyboard.press('ArrowLeft');
    await page.locator('.outline :focus[aria-expanded=false]', { hasText: 'shop' }).waitFor();
    await row(page, 'prices').waitFor({ state: 'detached' });
    // What was typed before is replaced, and then the arrows lead to the list.
    await page.keyboard.press('g');
    await page.keyboard.type('/typo');
    await page.keyboard.press('Escape');
    await page.keyboard.press('g');
    await page.keyboard.type('/hostile');
    await page.keyboard.press('Enter');
    await page.locator('h1:focus [aria-current]', { hasText: 'hostile' }).waitFor();
    await row(page, 'constructor').waitFor();
    await page.keyboard.press('ArrowDown');
    await page.locator('.children a:focus').waitFor();
  },

  async 'a changed node lights up'({ page, open, ask }) {
    await open('#/tree/shop/live');
    await page.locator('.data', { hasText: 'before' }).waitFor();
    ask('change /shop/live');
    await page.locator('.data', { hasText: 'after' }).waitFor();
    await page.locator('.history .added', { hasText: 'after' }).waitFor();
  },

  async 'names and data are only text'({ page, open }) {
    await open('#/tree/hostile');
    const list = page.locator('.outline a[href^="#/tree/hostile/"]');
    await list.first().waitFor();
    const links = await list.evaluateAll((all) => all.map((link) => link.getAttribute('href')));
    assert(links.length > 8, `${links.length} names`);
    for (const link of links) {
      await open(link);
      await page
        .locator(`.children a[aria-current][href="${link.replaceAll('\\', '\\\\').replaceAll('"', '\\"')}"]`)
        .waitFor();
      await page.locator('.data', { hasText: '<script>' }).waitFor();
      const [title, isWide] = await page.evaluate(() => [
        document.title,
        document.scrollingElement.scrollWidth > innerWidth,
      ]);
      assert(!title.startsWith('hacked'), link);
      assert(!isWide, `${link.slice(0, 80)} makes the page scroll sideways`);
    }
  },

  async 'compressed and binary data'({ page, open }) {
    await open('#/tree/shop/packed');
    await page.locator('.data .name', { hasText: '"unpacked"' }).waitFor();
    await open('#/tree/shop/binary');
    await page.locator('.data', { hasText: 'fe ff' }).waitFor();
    assert(await button(page, 'Edit').isDisabled());
  },

  async 'systems have names, and protobuf has fields'({ page, open }) {
    await open('#/systems');
    const hdfs = page.locator('.locks > li', { hasText: 'HDFS' });
    await hdfs.getByText('Active NameNode nn1 (n-1:8020)').waitFor();
    await open('#/locks');
    await page.locator('.locks > li', { hasText: 'Read-write lock' }).getByText('Reading report').waitFor();
    assert.equal(await hdfs.count(), 0);
    await open('#/tree/hadoop-ha/prod/ActiveStandbyElectorLock');
    await page.locator('article').getByText('HDFS · Active NameNode nn1').waitFor();
    await page.locator('.data', { hasText: '3: "n-1" 4: 8020' }).waitFor();
    const shown = await page.evaluate(async () => {
      const { asProtobuf } = await import('./protobuf.js');
      const show = (text) => asProtobuf(Uint8Array.from(text, (one) => one.charCodeAt(0)))?.map(([, part]) => part);
      // HBase's header with a nested message, and a field that is longer than its message.
      return ['\xff\0\0\0\x02idPBUF\n\x05\n\x01h\x10\x07', '\n\x05ab'].map((text) => show(text)?.join('') ?? null);
    });
    assert.deepEqual(shown, ['1 {\n  1: "h"\n  2: 7\n}\n', null]);
  },

  async 'a search by data, and a long history'({ page, open }) {
    await open('#/tree/hadoop-ha');
    await row(page, 'prod').waitFor();
    await button(page.locator('.search'), 'Data').click();
    await page.getByRole('searchbox', { name: 'Search below /hadoop-ha', exact: true }).fill('nn1');
    await page.locator('.results').getByRole('link', { name: 'prod/ActiveStandbyElectorLock' }).click();
    await page.locator('.data', { hasText: 'nn1' }).waitFor();
    await button(page.locator('.search'), 'Name').click();
    await open('#/tree/counter');
    await button(page, 'Show older changes').waitFor();
    assert.equal(await page.getByText('logs begin').count(), 0);
    await button(page, 'Show older changes').click();
    await page.getByText('logs begin').waitFor();
    assert.equal(await page.locator('.history > li').count(), 61);
  },

  async 'an ACL can be edited, with a warning before a lock-out'({ page, open, ask }) {
    await open('#/tree/counter');
    await allowChanges(page);
    await button(page, 'Edit ACL').click();
    await page.getByLabel('Admin').uncheck();
    await button(page, 'Save').click();
    await button(page, 'Save anyway').click();
    await page.getByText('Everyone may create children, delete children, read and write').waitFor();
    assert(await button(page, 'Edit ACL').isDisabled());
    // While a node is protected, later tests could neither end a session nor take a snapshot.
    ask('delete /counter');
    await page.locator('.answer').waitFor();
  },

  async 'a node with many children'({ page, open }) {
    await open('#/tree/many/item-077777');
    await page.locator('.children a[aria-current]', { hasText: 'item-077777' }).waitFor();
    await open('#/tree/many');
    await page.locator('.outline .more').click();
    await page.locator('.outline :focus', { hasText: 'item-000200' }).waitFor();
    await page.getByRole('searchbox', { name: 'Search below /many' }).fill('99999');
    await page.locator('.results', { hasText: 'item-099999' }).waitFor();
  },

  async 'an edit shows its changes and notices others'({ page, open, ask }) {
    await open('#/tree/shop/prices');
    await allowChanges(page);
    await button(page, 'Edit').click();
    const area = page.getByRole('textbox', { name: 'Data' });
    const text = await area.inputValue();
    await area.fill(text.replace('3', '4'));
    await page.locator('dialog mark', { hasText: '4' }).waitFor();
    ask('change /shop/prices');
    await page.locator('.data', { hasText: 'after' }).waitFor({ state: 'attached' });
    await button(page, 'Save').click();
    await page.getByText('This node was changed in the meantime').waitFor();
    await button(page, 'Save').click();
    await page.locator('.data', { hasText: /"tea": 4/ }).waitFor();
  },

  async 'a deletion can be undone'({ page, open }) {
    await open('#/tree/shop');
    await allowChanges(page);
    await button(page, 'New child').click();
    await page.getByRole('textbox', { name: 'Name', exact: true }).fill('new <b>');
    await button(page, 'Create').click();
    await page.locator('h1 [aria-current]', { hasText: 'new <b>' }).waitFor();
    await open('#/tree/shop');
    await button(page, 'Delete').click();
    const dialog = page.locator('dialog');
    await dialog.getByText('/shop/prices').waitFor();
    await dialog.getByRole('textbox').fill('sho');
    assert(await button(dialog, 'Delete').isDisabled());
    await dialog.getByRole('textbox').fill('shop');
    await button(dialog, 'Delete').click();
    await page.locator('.deleted').getByRole('link', { name: 'shop', exact: true }).click();
    // A user who goes to another page meanwhile stays there.
    const undo = '**/api/tree/undelete';
    await page.route(undo, async (route) => {
      await page.evaluate(() => (location.hash = '#/tree/many'));
      await route.continue();
    });
    await button(page.locator('.answer'), 'Restore').click();
    // The test's setup has deleted /shop/hours.
    await dialog.getByText('deleted separately in the hour before').waitFor();
    await dialog.locator('footer').getByRole('button', { name: 'Close' }).click();
    assert.equal(await page.evaluate(() => location.hash), '#/tree/many');
    await page.unroute(undo);
    await open('#/tree/shop');
    await row(page, 'new <b>').waitFor();
    // A node that is back is in the list of its siblings.
    await open('#/tree/shop/live');
    await button(page, 'Delete').click();
    await button(page.locator('dialog'), 'Delete').click();
    // The list also has its earlier deletion, together with /shop.
    await page.locator('.deleted').getByRole('link', { name: 'live', exact: true }).first().click();
    await button(page.locator('.answer'), 'Restore').click();
    await page.locator('.answer').waitFor({ state: 'detached' });
    await page.locator('.outline [aria-posinset="2"]', { hasText: 'live' }).waitFor();
    await page.locator('.deleted', { hasText: 'live' }).waitFor({ state: 'detached' });
  },

  async 'any server restores what was deleted'({ page, open, ask, other }) {
    if (!other) return;
    await open('#/tree/shop/prices');
    await allowChanges(page);
    await button(page, 'Delete').click();
    await button(page.locator('dialog'), 'Delete').click();
    await page.locator('.deleted', { hasText: 'prices' }).waitFor();
    await open('#/tree/shop/prices', other);
    await page.getByRole('link', { name: 'What else has changed since?' }).click();
    await page.locator('.restore code[title*=" --path /shop --before 0x"]').waitFor();
    await page.goBack();
    await allowChanges(page);
    await button(page.locator('.answer'), 'Restore').click();
    await page.locator('.answer').waitFor({ state: 'detached' });
    await page.locator('.data', { hasText: 'tea' }).waitFor();
    // A client has deleted this one.
    ask('delete /shop/live');
    await open('#/tree/shop/live', other);
    await button(page.locator('.answer'), 'Restore').click();
    await page.locator('#toast').getByText('Restored 1 node').waitFor();
    await page.locator('.data').waitFor();
  },
};
