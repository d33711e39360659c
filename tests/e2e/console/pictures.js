// Takes the book's pictures: node pictures.js DIRECTORY

import { writeFile } from 'node:fs/promises';
import { chromium } from 'playwright-core';

/** Each file with the page that it shows, its height, and its language. */
const PICTURES = {
  ensemble: ['', 900],
  'ensemble.zh-CN': ['', 900, 'zh-CN'],
  deleted: ['#/tree/config/shop/opening-hours', 560],
  locks: ['#/locks', 460],
  hot: ['#/hot', 720],
};

const browser = await chromium.launch({
  executablePath: process.env.CHROMIUM ?? '/usr/bin/chromium',
  chromiumSandbox: false,
});
for (const [name, [hash, height, locale = 'en-US']] of Object.entries(PICTURES)) {
  const page = await browser.newPage({ locale, viewport: { width: 1280, height }, deviceScaleFactor: 1.4 });
  const camera = await page.context().newCDPSession(page);
  await page.goto(`http://localhost:8081/console/${hash}`);
  await page.locator('main h1').waitFor();
  await page.waitForFunction(() => !document.querySelector('.waiting'));
  if (name === 'hot') await page.getByText('Averages over the last').waitFor();
  const { data } = await camera.send('Page.captureScreenshot', { format: 'webp', quality: 80 });
  await writeFile(`${process.argv[2]}/${name}.webp`, Buffer.from(data, 'base64'));
  await page.close();
}
await browser.close();
