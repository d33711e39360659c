// The backups.

import { allowChanges, button } from '../steps.js';

export default {
  async 'the page takes a snapshot, and shows the commands that restore'({ page, open }) {
    await open('#/backups');
    await page.locator('.restorable li', { hasText: /This server’s logs.*:\d\d to now/ }).waitFor();
    await allowChanges(page);
    await button(page, 'Take a snapshot').click();
    await page.locator('#toast').getByText('Snapshot saved').waitFor();
    await page.locator('.restore code[title^="roo backup diff "][title*=" --path / --at "]').waitFor();
    await page.locator('.restore code[title^="roo restore "][title*=" --dry-run"]').waitFor();
  },
};
