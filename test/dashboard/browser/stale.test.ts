/** No page claims that all is well, or that it is current, while that isn't so. */
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';

import { claim } from '../../engine/outbox/support/shard-calls.ts';
import { asAdmin } from '../../support/server.ts';
import { createAgent } from './support/agent.ts';
import { withBrowser } from './support/chromium.ts';
import { createDashboardHarness, type DashboardHarness } from './support/dashboard-harness.ts';
import { addJobs, openLive } from './support/job-pages.ts';
import { appendEvent, failDelivery } from './support/outbox.ts';

const CLAIMS =
  /\bLive\b|No problems found|Keeping up|Idle|up to date ·|No new jobs|Idempotency-Key|Try again\.|(?<!When we last heard: )(?:No jobs are dead|No events are)/;

withBrowser('a dashboard without its database', () => {
  let dashboard: DashboardHarness;
  beforeAll(async () => {
    dashboard = await createDashboardHarness();
  });
  afterAll(() => dashboard.close());

  test('each page says that it is out of date, and recovers', { timeout: 180_000 }, async () => {
    const agent = await createAgent(dashboard, 'agent');
    const [id] = await addJobs(agent, 'tasks', 2);
    await (await agent.claim('tasks')).complete();
    await agent.claim('tasks', 600);
    await agent.call('PUT', '/v1/queues/mails', {});
    const paths = ['', '/errors', '/jobs', `/jobs/${id}`, '/needs-a-person', '/boards']
      .concat(['/queues/tasks', '/queues/mails', '/schedules', '/limits', '/workers', '/outbox'])
      .concat(['/events', '/history', '/new-job']);
    const { context } = await dashboard.person();
    const tabs = [];
    for (const path of paths) {
      const page = await context.newPage();
      await openLive(page, path);
      await expect.poll(() => page.getByText('Loading …').count(), { timeout: 20_000 }).toBe(0);
      tabs.push({ path, page, banner: page.getByText('This page is out of date.') });
    }
    expect(await tabs[0]?.page.locator('body').innerText()).toMatch(/Keeping up/);

    const { name } = dashboard.deployment.database;
    const allow = async (isAllowed: boolean) => {
      await asAdmin(`alter database ${name} allow_connections ${isAllowed}`);
    };
    onTestFinished(() => allow(true));
    await allow(false);
    await asAdmin(
      `select pg_terminate_backend(pid) from pg_stat_activity where datname = '${name}'`,
    );
    for (const { path, page, banner } of tabs) {
      await banner.waitFor({ timeout: 60_000 });
      expect(await page.locator('body').innerText(), `the page ${path}`).not.toMatch(CLAIMS);
    }

    await allow(true);
    for (const { page, banner } of tabs) {
      await banner.waitFor({ state: 'detached', timeout: 60_000 });
      await page.getByText('Live', { exact: true }).waitFor();
      await page.locator('.failure').first().waitFor({ state: 'detached' });
    }
  });
});

withBrowser('a dashboard of an app without jobs', () => {
  let dashboard: DashboardHarness;
  beforeAll(async () => {
    dashboard = await createDashboardHarness();
  });
  afterAll(() => dashboard.close());

  test('a quarantined event and 200 behind it hide no failing receiver', async () => {
    const agent = await createAgent(dashboard, 'shop');
    const event = { aggregate_type: 'order', aggregate_id: '1', type: 'placed' };
    await failDelivery(dashboard, agent, event, { code: 'http_400', message: 'No' });
    for (let count = 0; count < 200; count += 1) await appendEvent(agent, event);
    // A relay finds that they are held.
    expect(await claim(dashboard.deployment.database.sql)).toBeUndefined();
    const down = { code: 'http_503', message: 'Down for repairs' };
    await failDelivery(dashboard, agent, { ...event, aggregate_id: '2' }, down, 'failed');
    await dashboard.deployment.database.pool.query(
      `update leasehold.outbox_holds set run_at = now() + '1 h' where run_at is not null`,
    );
    const { page } = await dashboard.person();
    for (const path of ['', '/outbox']) {
      await openLive(page, path);
      await page.getByText('1 event could not be sent').waitFor();
    }
    const waiting = page.getByRole('region', { name: 'Waiting for a retry' });
    await waiting.getByText('Down for repairs').waitFor();
  });

  test('the next run moves on after a skipped one, which writes no event', async () => {
    const { page } = await dashboard.person();
    const next = page.locator('.answer').getByText(/^Next: .* ago/);
    // The page has loaded the schedules before that run, and nothing tells it of the skip.
    await page.route('**/v1/schedules?*', async (route) => {
      const response = await route.fetch({ headers: await route.request().allHeaders() });
      const json = await response.json();
      json.schedules[0].next_slot_at = new Date(Date.now() - 300_000);
      await route.fulfill({ response, json });
    });
    await openLive(page, '/schedules');
    await next.waitFor();
    await page.unrouteAll({ behavior: 'wait' });
    await next.waitFor({ state: 'detached' });
    expect(await page.locator('.answer').innerText()).toMatch(/^Next: /);
  });
});
