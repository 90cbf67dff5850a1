import { expect, onTestFinished, test } from 'vitest';

import { defineEvent, defineJob, unchecked } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { axeFaults } from './support/axe.ts';
import { withBrowser } from './support/chromium.ts';
import { createDashboardHarness } from './support/dashboard-harness.ts';
import { openLive, press } from './support/job-pages.ts';

withBrowser('the Events page', () => {
  test('finds an event by its key or its id, and leads to its jobs and back', async () => {
    const dashboard = await createDashboardHarness();
    onTestFinished(() => dashboard.close());
    const { page } = await dashboard.person({ subject: 'anna' });
    const paid = defineEvent({ type: 'order.paid', schema: unchecked<string>(), key: (id) => id });
    const ship = defineJob({ type: 'order.ship', on: [paid] });
    const jobs = leasehold({ jobs: [ship], database: dashboard.deployment.database.pool });
    const { id } = await jobs.publish(paid, '42', { tags: ['user:1'] });
    await jobs.publish(paid, '43');
    await jobs.publish(defineEvent({ type: 'page.viewed' }));

    await openLive(page, '/events');
    await page.getByRole('row', { name: /page.viewed.*Nobody listened/ }).waitFor();
    expect(await axeFaults(page)).toEqual([]);
    await page.getByLabel('Key', { exact: true }).fill('42');
    await press(page, 'Find');
    await page.getByText('A key needs its type.').waitFor();
    await page.getByLabel('Type').fill('order.paid');
    await press(page, 'Find');
    await expect
      .poll(() => page.getByRole('rowheader').allTextContents())
      .toEqual(['order.paid42']);

    await openLive(page, `/jobs?search=${id}`);
    await page.getByRole('link', { name: 'Open the event' }).click();
    await page.getByText('1 started.').waitFor();
    expect(await axeFaults(page)).toEqual([]);
    await page.getByRole('link', { name: /order.ship/ }).click();
    await page.getByRole('link', { name: 'order.paid', exact: true }).click();
    await page.waitForURL(`**/events?id=${id}`);
  });
});
