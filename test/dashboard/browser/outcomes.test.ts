/** What the dashboard says about jobs that neither die nor fail loudly. */
import type { Page } from 'playwright-core';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';

import { defineJob, PermanentError, TransientError } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { addTraffic } from '../../engine/stats/support/history.ts';
import { addJob } from '../../support/sql/lease-core.ts';
import { advanceClock } from '../../support/clock.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { createAgent } from './support/agent.ts';
import { axeFaults } from './support/axe.ts';
import { createDashboardHarness, type DashboardHarness } from './support/dashboard-harness.ts';
import { withBrowser } from './support/chromium.ts';

const chat = defineJob({
  type: 'chat',
  run: (_, ctx) =>
    ctx
      .step('tool', () =>
        Promise.reject(new PermanentError('The tool is gone.', { code: 'no_tool' })),
      )
      .catch(() => 'Sorry.'),
});
const code = defineJob({ type: 'code', run: () => undefined });
const order = defineJob({ type: 'order', run: (_, ctx) => ctx.waitFor('paid') });
const trial = defineJob({
  type: 'trial',
  queue: 'order',
  run: (_, ctx) => ctx.sleep('week', '7 days'),
});
const sync = defineJob({
  type: 'sync',
  run: () => Promise.reject(new TransientError('The CRM is busy.', { code: 'busy' })),
});

withBrowser('quiet outcomes on the dashboard', () => {
  let dashboard: DashboardHarness;
  let page: Page;
  const getRow = (name: string) => page.locator('.queues tbody tr', { hasText: name });
  const listJobs = () => page.locator('.jobs tbody tr[id]').allInnerTexts();
  beforeAll(async () => {
    dashboard = await createDashboardHarness({ role: 'web' });
    const { pool } = dashboard.deployment.database;
    const jobs = leasehold({
      jobs: [chat, code, order, trial, sync],
      database: pool,
      queues: { sync: { backoff: { initial: '1 h', max: '1 h' } } },
      logger: new RecordingLog(),
    });
    for (const expiresIn of ['1 s', '1 s', '1 s', '1 h'] as const)
      await jobs.enqueue(code, undefined, { expiresIn });
    await jobs.cancel((await jobs.enqueue(code)).id);
    for (const orderingKey of ['acme', 'acme', 'globex'])
      await jobs.enqueue(chat, undefined, { orderingKey });
    await jobs.enqueue([order.job(), order.job(), trial.job(), sync.job()]);
    await advanceClock(pool, '2 s');
    await jobs.runDue();
    for (let version = 1; version <= 5; version += 1) {
      const agent = await createAgent(dashboard, `web#1@v${version}`);
      await agent.call('PUT', '/v1/queues/mail', { delivery: 'pull' });
      await agent.call('POST', '/v1/jobs', { type: 'mail', payload: {} });
      await (await agent.claim('mail')).complete();
    }
    ({ page } = await dashboard.person());
  });
  afterAll(() => dashboard.close());

  test('the overview has success rates, failures and waits, and no label covers another', async () => {
    await getRow('code').getByText('25%').waitFor();
    await getRow('mail').getByText('Keeping up').waitFor();
    await page.getByText('3 expired, 3 caught, 1 retried').waitFor();
    expect(await page.getByText(/Keeping up|Idle/).count()).toBe(1);
    expect(await getRow('chat').locator('.bar-retry').getAttribute('d')).not.toBe('');
    expect(await getRow('chat').locator('.bar-dead').getAttribute('d')).toBe('');
    expect(await getRow('code').locator('.bar-dead').getAttribute('d')).not.toBe('');
    expect(await getRow('order').innerText()).toMatch(
      /2 waiting for a signal\s+1 sleeping\s+\d+ s/,
    );
    await page.getByText('Version v5').waitFor();
    expect(await findOverlaps(page)).toEqual([]);
  });

  test.for([
    ['code', 'Expired before it could run', '3 expired'],
    ['chat', 'The tool is gone.', '3 caught'],
  ] as const)('the group of %s leads to its jobs', async ([queue, title, count]) => {
    await page.goto(`/dashboard/errors?queue=${queue}`);
    await page.locator('.group', { hasText: title }).getByText(count).waitFor();
    await page.getByRole('link', { name: 'Show these jobs' }).click();
    await expect.poll(listJobs).toHaveLength(3);
  });

  test('a queue groups its errors by key, and lists say what jobs wait for', async () => {
    await page.goto('/dashboard/queues/chat');
    await page.getByRole('button', { name: 'Group by key' }).click();
    expect(await page.getByLabel('Errors by key').innerText()).toMatch(/^acme\s+2 of 3\s+The tool/);
    expect(await axeFaults(page)).toEqual([]);
    await page.goto('/dashboard/queues/order');
    await page.getByRole('link', { name: 'Waiting for a signal' }).click();
    await expect.poll(listJobs).toHaveLength(2);
    await page.goto('/dashboard/jobs?state=retrying');
    await page.getByText('The CRM is busy. · Runs again').waitFor();
  });

  test('the errors by key count all pages of a search that a slow database cuts short', async () => {
    await page.goto('/dashboard/queues/chat');
    await page.route('**/v1/jobs?*past_error*', (route) =>
      route.continue({ url: route.request().url().replace('limit=200', 'limit=1') }),
    );
    await page.getByRole('button', { name: 'Group by key' }).click();
    const text = await page.getByLabel('Errors by key').innerText();
    await page.unrouteAll();
    expect(text).toMatch(/^acme\s+2 of 3\s/);
  });

  test('the samples of an error and the errors by key say when their search gives up', async () => {
    const json = { jobs: [], next_cursor: 'older', searched_back_to: '2020-03-12T12:00:00Z' };
    await page.route('**/v1/jobs?*past_error*', (route) => route.fulfill({ json }));
    await page.goto('/dashboard/queues/chat');
    await page.locator('.group [aria-expanded=false]').click();
    await page
      .locator('.group-open')
      .getByText(/Only searched back to .*2020/)
      .waitFor();
    expect(await axeFaults(page)).toEqual([]);
    await page.getByRole('button', { name: 'Group by key' }).click();
    await page
      .getByLabel('Errors by key')
      .getByText(/Only searched back to .*2020/)
      .waitFor();
    expect(await axeFaults(page)).toEqual([]);
    await page.unrouteAll();
  });

  test('the errors and the queue name the step that fails most', async () => {
    for (const [path, row] of [
      ['errors', /tool\s+chat\s+3\s+3/],
      ['queues/chat', /tool\s+3\s+3/],
    ] as const) {
      await page.goto(`/dashboard/${path}`);
      expect(await page.getByRole('table', { name: /^Steps/ }).innerText()).toMatch(row);
    }
    expect(await axeFaults(page)).toEqual([]);
  });

  test('a dead workflow counts the failures of its steps, and its queue names the fatal error', async () => {
    const { pool } = dashboard.deployment.database;
    const ship = defineJob({
      type: 'ship',
      run: async (_, ctx) => {
        await ctx.step('pay', ({ attempt }) => {
          if (attempt < 3) throw new Error('The bank is busy.');
        });
        await ctx.step('label', () => Promise.reject(new PermanentError('No zip code.')));
      },
    });
    const jobs = leasehold({
      jobs: [ship],
      database: pool,
      environment: 'production',
      logger: new RecordingLog(),
    });
    const { id } = await jobs.enqueue(ship);
    await jobs.enqueue(Array.from({ length: 24 }, () => ship.job()));
    for (let round = 0; round < 3; round += 1) {
      await jobs.runDue();
      await advanceClock(pool, '2 min');
    }
    await page.goto(`/dashboard/jobs/${id}`);
    await page.getByText('Dead. No zip code.').waitFor();
    expect(await page.locator('.facts').innerText()).toMatch(/Step failures\s+3/);
    await page.goto('/dashboard');
    await getRow('ship').getByText('Failed with “No zip code').waitFor();
    expect(await getRow('ship').locator('.act').innerText()).toBe('Failing, 25 dead jobs');
    await page.goto('/dashboard/queues/ship');
    await page.locator('.answer', { hasText: /ship started failing .*No zip code”/ }).waitFor();
    // The step has recovered, although no job has succeeded.
    await page
      .locator('.group', { hasText: 'bank is busy' })
      .getByText('No action needed')
      .waitFor();
  });

  test('the overview says what a deploy has changed', async () => {
    const { pool, sql } = dashboard.deployment.database;
    const id = await addJob(sql, { queue: 'media', type: 'resize' });
    await advanceClock(pool, '30 min');
    await addTraffic(pool, id, { from: 30, to: 10, version: 'v5', runMs: 128 });
    await addTraffic(pool, id, { from: 10, to: 0, version: 'v6', runMs: 2048 });
    await page.goto('/dashboard');
    await page.getByText('Median run: 2.0 s since version v6, 128 ms before').waitFor();
    await page.getByRole('button', { name: 'Compare job types' }).click();
    await page.getByRole('cell', { name: '128 ms → 2.0 s' }).waitFor();
    // The app is younger than an hour.
    expect(await page.locator('.compared button').allInnerTexts()).toEqual(['Deploy', '5 min']);
    expect(await axeFaults(page)).toEqual([]);
  });

  test('the worst changes come first, and a button counts the rest', async () => {
    const own = await createDashboardHarness({ role: 'web' });
    onTestFinished(() => own.close());
    const { pool, sql } = own.deployment.database;
    const traffic = Object.entries({
      fast: { runMs: 10 },
      flood: { perMinute: 20 },
      slow: { runMs: 500 },
      slowest: { runMs: 5000 },
      broken: { end: 'dead' },
      hung: { end: 'heartbeat' },
    });
    const ids = await Promise.all(traffic.map(([type]) => addJob(sql, { queue: 'shop', type })));
    await advanceClock(pool, '3 days');
    for (const [at, id] of ids.entries()) {
      await addTraffic(pool, id, { from: 60, to: 10, version: 'v1' });
      await addTraffic(pool, id, { from: 10, to: 0, version: 'v2', ...traffic[at]?.[1] });
    }
    const { page: overview } = await own.person();
    const changes = overview.getByRole('region', { name: 'Changes' });
    await changes.getByText('has stopped finishing').waitFor();
    expect(await axeFaults(overview)).toEqual([]);
    await changes.getByRole('button', { name: 'Show 1 more change' }).click();
    const names = await changes.getByRole('link').allInnerTexts();
    expect(names.map((name) => name.split(' ').at(-1)).join()).toMatch(
      /^(broken,hung|hung,broken),slowest,slow,flood,fast$/,
    );
  });

  test('long labels of versions all over the chart share rows, and cover no other', async () => {
    const { pool, sql } = dashboard.deployment.database;
    const id = await addJob(sql, { queue: 'media', type: 'resize' });
    for (let from = 1; from < 59; from += 3)
      await addTraffic(pool, id, { from, to: from - 1, version: `${from}-${'f'.repeat(40)}` });
    await page.goto('/dashboard?range=1h');
    await page.locator('.pause-mark span').nth(3).waitFor();
    for (const width of [390, 1280]) {
      await page.setViewportSize({ width, height: 800 });
      expect(await findOverlaps(page)).toEqual([]);
    }
  });
});

/** The labels of marks that intersect another. Two may share a row, and may touch within the browser's rounding. */
function findOverlaps(page: Page) {
  return page.locator('.pause-mark span').evaluateAll((labels) =>
    labels
      .filter((label, at) =>
        labels.slice(0, at).some((earlier) => {
          const [one, other] = [label.getBoundingClientRect(), earlier.getBoundingClientRect()];
          const width = Math.min(one.right, other.right) - Math.max(one.left, other.left);
          const height = Math.min(one.bottom, other.bottom) - Math.max(one.top, other.top);
          return Math.min(width, height) > 0.1;
        }),
      )
      .map((label) => label.textContent),
  );
}
