/** The page of a job whose handler has parallel branches. */
import type { Locator, Page } from 'playwright-core';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { defineJob } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { axeFaults } from './support/axe.ts';
import { createDashboardHarness, type DashboardHarness } from './support/dashboard-harness.ts';
import { withBrowser } from './support/chromium.ts';
import { openLive } from './support/job-pages.ts';

const askBank = (): never => {
  throw new Error('The bank is down.');
};
const render = defineJob({ type: 'contract.render', run: () => 'contract.pdf' });
const poll = defineJob({
  type: 'bank.poll',
  run: (_payload, ctx) => ctx.step('ask the bank', askBank, { backoff: '10 min' }),
});
const close = defineJob({
  type: 'contract.close',
  run: async (_payload, ctx) => {
    await Promise.all([
      ctx.call('render', render, undefined),
      ctx.askPerson('legal', 'Are the terms fine?', { choices: ['yes', 'no'] }),
      ctx.askPerson('finance', 'Is the price fine?', { choices: ['yes', 'no'] }),
      Promise.race([
        ctx.waitFor('refusal', { signals: ['declined'], timeout: '3 days' }),
        ctx.waitFor('payment', { signals: ['paid'] }),
        ctx.step('ask the bank', askBank, { backoff: '10 min' }),
      ]),
    ]);
  },
});

function createJobs({ deployment }: DashboardHarness) {
  return leasehold({
    jobs: [render, poll, close],
    database: deployment.database.pool,
    environment: 'production',
    logger: new RecordingLog(),
  });
}

withBrowser('parallel branches on the dashboard', () => {
  let dashboard: DashboardHarness;
  let jobs: ReturnType<typeof createJobs>;
  let page: Page;
  beforeAll(async () => {
    dashboard = await createDashboardHarness({ role: 'web' });
    jobs = createJobs(dashboard);
    ({ page } = await dashboard.person());
  });
  afterAll(() => dashboard.close());

  const row = (name: string): Locator =>
    page.locator('.entry').filter({ has: page.locator(`.entry-name:text-is("${name}")`) });
  const press = (name: string, within: Locator): Promise<void> =>
    within.getByRole('button', { name, exact: true }).click();
  async function confirm(name: string): Promise<void> {
    await press(name, page.getByRole('dialog'));
    await page.getByRole('dialog').waitFor({ state: 'detached' });
  }
  async function runUntil(id: string, states: Record<string, string>): Promise<void> {
    const run = async () => {
      await jobs.runDue();
      const { steps } = await dashboard.worker.job(id);
      return Object.fromEntries(steps.map(({ name, state }) => [name, state]));
    };
    await expect.poll(run, { timeout: 20_000 }).toMatchObject(states);
  }

  test('a person ends each open wait from its row, and the losers are withdrawn', async () => {
    const { id } = await jobs.enqueue(close, undefined);
    await runUntil(id, { 'render/joined': 'done' });
    await openLive(page, `/jobs/${id}`);
    await page.getByText('5 waits are open').waitFor();
    await row('render').getByRole('link', { name: 'contract.render' }).waitFor();
    const names = await page.locator('.entry-name').allTextContents();
    expect(names[names.indexOf('render') + 1]).toBe('Wait for render');
    expect(await axeFaults(page)).toEqual([]);

    for (const name of ['finance', 'legal']) {
      await press('yes', row(name));
      await confirm('Send the answer');
    }
    await press('Send “paid”', row('payment'));
    await page.getByText('The job is waiting for declined or paid.').waitFor();
    await confirm('Send the signal');
    await runUntil(id, { payment: 'done', refusal: 'withdrawn', 'ask the bank': 'withdrawn' });
    await row('refusal').getByText('Withdrawn · declined').waitFor();
    expect(await page.getByText(/Runs again|Send “/).count()).toBe(0);
  });

  test('a step in its backoff says when it runs again, and can run now', async () => {
    const { id } = await jobs.enqueue(poll, undefined);
    await runUntil(id, { 'ask the bank': 'retrying' });
    await openLive(page, `/jobs/${id}`);
    await row('ask the bank')
      .getByText(/Runs again in \d+\s?m/)
      .waitFor();
    await page.getByRole('button', { name: 'Run now' }).click();
    await confirm('Run the job now');
    const failures = `select count from leasehold.steps where job_id = $1`;
    const run = async (): Promise<unknown> => {
      await jobs.runDue();
      return (await dashboard.deployment.database.pool.query(failures, [id])).rows;
    };
    await expect.poll(run).toEqual([{ count: 2 }]);
  });
});
