// What is true of every page: it's accessible, fits on a phone, and speaks the browser's language.

import { strict as assert } from 'node:assert';

import { allowChanges, button, checkAccessibility } from '../steps.js';

/** Each page with something that only appears once it has loaded, and its title in Chinese. */
const PAGES = [
  ['#/', '.chart', '集群'],
  ['#/tree/shop/prices', '.history', 'prices'],
  ['#/clients', 'tbody tr', '客户端'],
  ['#/tree/shop/hours', '.answer', 'hours'],
  ['#/locks', '.locks', '锁'],
  ['#/hot', 'tbody tr', '热点'],
  ['#/backups', '.loaded', '备份'],
  ['#/events', '.incidents', '事件'],
  ['#/server/1', '.chart', '服务器 1'],
];
const PHONE = { viewport: { width: 360, height: 740 }, isMobile: true, hasTouch: true };

async function visitAll(page, address, check) {
  for (const [hash, content, title] of PAGES) {
    await page.goto(address + hash);
    await page
      .locator(`main.${hash.split('/')[1] || 'ensemble'}-page ${content}`)
      .first()
      .waitFor();
    await page.waitForFunction(() => !document.querySelector('.waiting'));
    await check(title);
  }
}

async function checkWidth(phone) {
  // `innerWidth` grows with a page that is too wide.
  const fits = await phone.evaluate(() => document.scrollingElement.scrollWidth <= screen.width);
  assert(fits, `${phone.url()} is too wide`);
}

export default {
  async 'every page is accessible'({ page, open, address }) {
    await open('#/');
    await allowChanges(page);
    await visitAll(page, address, () => checkAccessibility(page));
  },

  async 'dialogs and the login are accessible'({ page, open }) {
    await open('#/tree/shop/prices');
    await allowChanges(page);
    for (const name of ['Edit', 'Edit ACL', 'New child', 'Delete', 'Shortcuts']) {
      await button(page, name).first().click();
      await page.locator('dialog h2').waitFor();
      await checkAccessibility(page);
      await page.keyboard.press('Escape');
      await page.locator('dialog').waitFor({ state: 'detached' });
    }
    await button(page.locator('.side'), 'Log in').click();
    await page.getByLabel('Password').waitFor();
    await checkAccessibility(page);
    await open('#/');
  },

  async 'every page works on a phone'({ newPage, address }) {
    const phone = await newPage({ ...PHONE, locale: 'en-US' });
    await visitAll(phone, address, async () => {
      await checkWidth(phone);
      await checkAccessibility(phone);
    });
    // The menu pushes nothing out of its place.
    const [light, control] = [phone.locator('.brand .light'), phone.getByRole('switch')];
    const places = async () => [await light.boundingBox(), await control.boundingBox()];
    const before = await places();
    await button(phone.locator('.side'), 'More').click();
    await phone.getByText('Not logged in').waitFor();
    assert.deepEqual(await places(), before);
    await phone.close();
  },

  async 'a Chinese browser gets Chinese'({ newPage, address }) {
    const phone = await newPage({ ...PHONE, locale: 'zh-CN' });
    await visitAll(phone, address, async (title) => {
      await phone.waitForFunction((title) => document.title.includes(title), title);
      await checkWidth(phone);
    });
    assert.equal(await phone.locator('html').getAttribute('lang'), 'zh-CN');
    await phone.goto(`${address}#/tree/shop/hours`);
    await phone.locator('.answer time', { hasText: /^\d+ (秒|分钟)前$/ }).waitFor();
    // The server writes these sentences in English.
    await phone.goto(`${address}#/`);
    await phone.locator('main').getByText('可容忍 1 台服务器故障').first().waitFor();
    await phone.close();
  },
};
