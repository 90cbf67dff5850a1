import { afterAll, beforeAll, expect, test } from 'vitest';

import { advanceClock } from '../../support/clock.ts';
import { createAgent } from './support/agent.ts';
import { axeFaults } from './support/axe.ts';
import { createDashboardHarness, type DashboardHarness } from './support/dashboard-harness.ts';
import { withBrowser } from './support/chromium.ts';

withBrowser('workers on the dashboard', () => {
  let dashboard: DashboardHarness;
  beforeAll(async () => {
    dashboard = await createDashboardHarness();
  });
  afterAll(() => dashboard.close());

  test('a silence is noticed without any event, and leads to the workers and their versions', async () => {
    const agent = await createAgent(dashboard, 'web-1/42@v42');
    for (const queue of ['emails', 'images']) {
      await agent.call('PUT', `/v1/queues/${queue}`, { delivery: 'pull' });
      await agent.call('POST', '/v1/jobs', { queue, type: 'work', payload: {} });
    }
    await (await agent.claim('emails')).complete();
    const { page } = await dashboard.person();
    await page.getByText('Version v42').waitFor();
    expect(await page.getByRole('row', { name: 'emails' }).innerText()).toContain('Keeping up');
    expect(await page.getByRole('row', { name: 'images' }).innerText()).not.toContain('Keeping up');

    await advanceClock(dashboard.deployment.database.pool, '2 min');
    await page.getByText('No job has started for 2 min in images.').waitFor({ timeout: 30_000 });
    await page.getByRole('link', { name: 'Workers', exact: true }).click();
    await page.getByRole('row', { name: 'web-1/42 · v42 emails 0 1 0' }).waitFor();
    expect(await axeFaults(page)).toEqual([]);
    await page.goto('/dashboard/history');
    await page.getByText('Version v42 ran its first job').waitFor();
  });

  test('a misspelt type in a queue of its own is named as the cause', async () => {
    const agent = await createAgent(dashboard, 'shop');
    const job = await agent.call('POST', '/v1/jobs', { type: 'image.reszie', payload: {} });
    const { page } = await dashboard.person();
    await page.goto(`/dashboard/jobs/${(job as { readonly id: string }).id}`);
    const sentence = page.getByText('No handler in this app.');
    expect(await sentence.innerText()).toContain('Did you mean "image.resize"?');
  });
});
