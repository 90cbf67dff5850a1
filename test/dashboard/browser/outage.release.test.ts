import { afterAll, beforeAll, expect, test } from 'vitest';

import { advanceClock } from '../../support/clock.ts';
import { createAgent } from './support/agent.ts';
import { axeFaults } from './support/axe.ts';
import { createDashboardHarness, type DashboardHarness } from './support/dashboard-harness.ts';
import { withBrowser } from './support/chromium.ts';

withBrowser('an outage on the dashboard', () => {
  let dashboard: DashboardHarness;
  beforeAll(async () => {
    dashboard = await createDashboardHarness();
  });
  afterAll(() => dashboard.close());

  test('task 16: mail is down, and the dashboard says so without a click, until mail is back', async () => {
    const agent = await createAgent(dashboard, 'mailer');
    const start = async (queue: string) => {
      await agent.call('PUT', `/v1/queues/${queue}`, {
        delivery: 'pull',
        max_attempts: queue === 'billing' ? 1 : 15,
      });
      await agent.call('POST', '/v1/jobs', { queue, type: queue, payload: {} });
      return await agent.claim(queue);
    };
    const sendInVain = async () =>
      (await start('email.send')).fail('ECONNREFUSED', 'connect ECONNREFUSED 10.0.0.7:587', 3600);
    await (await start('billing')).fail('declined', 'The card was declined.');
    await sendInVain();
    const running = await start('email.send');
    const { page } = await dashboard.person();
    const headline = page.locator('.answer');
    const rows = page.locator('.queues tbody tr');
    const mail = rows.filter({ hasText: 'email.send' });
    await mail.waitFor();
    expect(await mail.innerText()).not.toContain('Keeping up');

    await running.fail('ECONNREFUSED', 'connect ECONNREFUSED 10.0.0.7:587', 3600);
    await advanceClock(dashboard.deployment.database.pool, '3 min');
    await sendInVain();
    const sentence = headline.getByText(
      'email.send has been failing for 3 min: 3 jobs are retrying',
    );
    await sentence.waitFor();
    await rows.first().getByText('Failing', { exact: true }).waitFor();
    await mail.getByText(/Failed with.*ECONNREFUSED/i).waitFor();
    expect(await axeFaults(page)).toEqual([]);
    await mail.getByRole('link', { name: 'email.send', exact: true }).click();
    await page.getByRole('heading', { level: 1, name: 'email.send' }).waitFor();
    await sentence.waitFor();
    await sentence.click();
    await page.waitForURL('**/errors?queue=email.send');

    await page.goto('/dashboard');
    await sentence.waitFor();
    await (await start('email.send')).complete();
    await headline.getByText('1 job is dead in billing').waitFor();
    await mail.getByText('3 retrying').waitFor();
  });
});
