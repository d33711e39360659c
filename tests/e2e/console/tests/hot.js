// The hot spots, and whether the console names the cause of an incident.

import { strict as assert } from 'node:assert';

import { button } from '../steps.js';

/** Set by `e2e console --measure`. Otherwise, times are only printed, since the machine may be busy. */
const IS_MEASURING = process.env.MEASURE === 'true';
const GOAL_MS = 10_000;

/** Causes an incident, and waits until the page names its cause. */
async function names(ask, incident, cause) {
  await cause.first().waitFor({ state: 'detached' });
  const began = Date.now();
  ask(incident);
  await cause.first().waitFor();
  const took = Date.now() - began;
  console.log(`  ${incident}: named after ${(took / 1000).toFixed(1)} s`);
  assert(!IS_MEASURING || took <= GOAL_MS, `${incident}: too late`);
}

const rows = (page, title) => page.locator('section', { has: page.getByRole('heading', { name: title }) }).locator('tbody tr');

const measurements = {
  async 'what the console costs'({ page, open, ask }) {
    const measure = async (what) => {
      await page.waitForTimeout(3000);
      ask('begin to measure');
      await page.waitForTimeout(30_000);
      ask(`print the CPU time of ${what}`);
    };
    await page.goto('about:blank');
    // Servers keep sampling for a while.
    await page.waitForTimeout(15_000);
    await measure('a closed console, idle');
    ask('flood the ensemble');
    await measure('a closed console, flooded');
    await open('#/hot');
    await measure('the hot spots, flooded');
    ask('stop the load');
    await measure('the hot spots, idle');
    await open('#/');
    await measure('the first page, idle');
  },
};

export default {
  async 'hot spots'({ page, open, other }) {
    await open('#/hot');
    await button(page, 'Nodes').click();
    await rows(page, 'Subtrees').first().getByText('/many').waitFor();
    await page.getByRole('link', { name: '1 h', exact: true }).click();
    await page.getByText(/of the last 1 h/).waitFor();
    await rows(page, 'Subtrees').getByRole('link', { name: '/shop' }).click();
    await rows(page, 'Subtrees').getByRole('link', { name: '/shop/binary' }).waitFor();
    if (!other) await page.getByText('The clients of server 3 aren’t included').waitFor();
  },

  async 'the causes of incidents are named'({ page, open, ask, other }) {
    if (!other) return;
    const says = (name) => page.getByRole('heading', { name });
    await open('#/hot');
    await names(ask, 'write to /orders', says('Most writes go to /orders.'));
    // The move is hardest to notice once the old load fills the whole period.
    if (IS_MEASURING) await page.waitForTimeout(GOAL_MS);
    await names(ask, 'write to /billing', says('Most writes go to /billing.'));
    await page.locator('h1').getByRole('link', { name: '/billing' }).click();
    await says('Most writes go to /billing/queue.').waitFor();
    await rows(page, 'Clients').filter({ hasText: 'digest:writer' }).waitFor();

    await open('#/');
    const { server } = await (await fetch(new URL('api/me', other))).json();
    const disk = page.locator('main').getByText(new RegExp(`server ${server.id} has a stalled disk`, 'i'));
    await names(ask, 'let the disk of another server hang', disk);
    ask('let the disk respond');
    await disk.first().waitFor({ state: 'detached' });

    const flood = page.locator('.flood', { hasText: /Client digest:flooder .* of all requests/ });
    await names(ask, 'flood the ensemble', flood);
    await flood.getByRole('link', { name: 'See hot spots' }).click();
    await says('Most reads go to /config.').waitFor();
    await rows(page, 'Clients').first().filter({ hasText: 'digest:flooder' }).waitFor();
    ask('stop the load');
  },

  ...(IS_MEASURING ? measurements : {}),
};
