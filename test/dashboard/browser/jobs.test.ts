/** What a job's page says about debounce, expiry, `onDead` and events. */
import type { Page } from 'playwright-core';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { defineEvent, defineJob, PermanentError } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { axeFaults } from './support/axe.ts';
import { createDashboardHarness, type DashboardHarness } from './support/dashboard-harness.ts';
import { withBrowser } from './support/chromium.ts';
import { openLive } from './support/job-pages.ts';

const run = (): void => undefined;
const signedUp = defineEvent({ type: 'user.signed_up' });
const greet = defineJob({ type: 'user.greet', on: [signedUp], run });
const addToCrm = defineJob({ type: 'crm.add', on: [signedUp], run });
const sendCode = defineJob({ type: 'sms.code', expiresIn: '1 s', run });
const sync = defineJob({
  type: 'crm.sync',
  debounce: { key: () => 'ada', wait: '1 hour', maxWait: '2 hours' },
  run,
});
const importFile = defineJob({
  type: 'file.import',
  run: () => {
    throw new PermanentError('The file is broken.', { code: 'broken' });
  },
  onDead: run,
});

function createJobs({ deployment }: DashboardHarness) {
  return leasehold({
    jobs: [greet, addToCrm, sendCode, sync, importFile],
    database: deployment.database.pool,
    logger: new RecordingLog(),
  });
}

withBrowser('the page of a job', () => {
  let dashboard: DashboardHarness;
  let jobs: ReturnType<typeof createJobs>;
  let page: Page;
  beforeAll(async () => {
    dashboard = await createDashboardHarness({ role: 'web' });
    jobs = createJobs(dashboard);
    ({ page } = await dashboard.person());
  });
  afterAll(() => dashboard.close());

  const follow = (name: string): Promise<void> => page.getByRole('link', { name }).click();
  async function expectText(text: string | RegExp): Promise<void> {
    await page.getByText(text).waitFor();
    expect(await axeFaults(page)).toEqual([]);
  }

  test('says that a job was debounced, and links to the newer one', async () => {
    const older = await jobs.enqueue(sync, undefined);
    const newer = await jobs.enqueue(sync, undefined);
    await openLive(page, `/jobs/${older.id}`);
    await expectText(/The newer job \S+ replaced it/);
    await follow('Open that job');
    await expectText('Debounced: a newer job with the same key would replace it');
    expect(page.url()).toContain(newer.id);
    expect(await page.getByText('Runs at the latest').count()).toBe(1);
  });

  test('a copy shows a fraction of a second in the right unit', async () => {
    // In floating point, 2.01 * 1000 is not a whole number.
    const { id } = await jobs.enqueue(greet, undefined, { delay: '1 day', expiresIn: '2010 ms' });
    await openLive(page, `/new-job?from=${id}`);
    expect(await page.getByLabel('Expires after').inputValue()).toBe('2010 ms');
  });

  test('says why a job has expired', async () => {
    const { id } = await jobs.enqueue(sendCode, undefined);
    const isLate = `select now() > $1::timestamptz as late`;
    const { expires_at } = await dashboard.worker.job(id);
    await expect
      .poll(
        async () =>
          (await dashboard.deployment.database.pool.query<object>(isLate, [expires_at])).rows,
      )
      .toEqual([{ late: true }]);
    await jobs.runDue();
    await openLive(page, `/jobs/${id}`);
    await expectText(/It did not start within 1\s?s of being due/);
  });

  test('shows the onDead job beside the job that died, and leads back', async () => {
    const { id } = await jobs.enqueue(importFile, undefined);
    await jobs.runDue();
    await openLive(page, `/jobs/${id}`);
    await expectText('onDead job: succeeded');
    await follow('onDead job');
    await expectText('The job that died');
    expect(await page.getByRole('heading', { level: 1 }).innerText()).toContain(
      'file.import.onDead',
    );
    await follow('The job that died');
    await page.waitForURL(`**/jobs/${id}`);
  });

  test('names the event that started a job, and lists the jobs of that event alone', async () => {
    await jobs.publish(signedUp, undefined);
    await jobs.publish(signedUp, undefined);
    const [job] = (await jobs.list(greet)).jobs;
    await openLive(page, `/jobs/${job?.id}`);
    await expectText('user.signed_up · All jobs for this event');
    await follow('All jobs for this event');
    const rows = page.getByRole('row', { name: /user\.greet|crm\.add/ });
    await expect.poll(() => rows.count()).toBe(2);
    expect(await rows.filter({ hasText: 'crm.add' }).count()).toBe(1);
    expect(await axeFaults(page)).toEqual([]);
  });
});
