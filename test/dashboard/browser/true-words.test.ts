/** What the dashboard says is true, and each result leads on. */
import type { Page } from 'playwright-core';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';

import { acknowledge, claimed } from '../../engine/outbox/support/shard-calls.ts';
import { createAgent, type Agent } from './support/agent.ts';
import { withBrowser } from './support/chromium.ts';
import { createDashboardHarness, type DashboardHarness } from './support/dashboard-harness.ts';
import { addDeadJobs, addJobs, confirm, openLive, press } from './support/job-pages.ts';
import { appendEvent, failDelivery } from './support/outbox.ts';

const POLLING = { timeout: 30_000 };
const readPage = (page: Page) => () => page.locator('body').innerText();
const see = (page: Page, text: string) => page.getByText(text).first().waitFor();

withBrowser('true words', () => {
  let dashboard: DashboardHarness;
  let agent: Agent;
  beforeAll(async () => {
    dashboard = await createDashboardHarness();
    agent = await createAgent(dashboard, 'sam@acme.test');
  });
  afterAll(() => dashboard.close());

  async function open(path: string, scopes?: string[]): Promise<Page> {
    const { page, close } = await dashboard.person({ subject: 'maria', ...(scopes && { scopes }) });
    onTestFinished(close);
    await openLive(page, path);
    return page;
  }
  const query = (text: string) => dashboard.deployment.database.pool.query(text);
  async function selectAll(page: Page, count: number): Promise<void> {
    await page.getByLabel('Select all rows').click();
    if (count > 200) await press(page, 'Select all that match');
    await see(page, `${count} selected`);
  }

  test('Overview names events that cannot be sent, before they are a problem', async () => {
    await agent.call('POST', '/v1/jobs', {
      queue: 'later',
      type: 't',
      payload: {},
      delay_seconds: 9999,
    });
    await appendEvent(agent, { aggregate_type: 'order', aggregate_id: 'x', type: 'paid' });
    const { sql } = dashboard.deployment.database;
    const batch = await claimed(sql);
    const error = { code: 'http_401', message: 'Unauthorized' };
    const failures = batch.events.map(({ id, attempt }) => ({ id, attempt, error }));
    await acknowledge(
      sql,
      batch,
      failures.map((one) => ({ ...one, outcome: 'failed' as const })),
    );
    await query(`update leasehold.outbox_holds set run_at = now() + '1 h'`);
    const page = await open('');
    await see(page, '1 event could not be sent');
    expect(await page.getByText('No problems found').count()).toBe(0);
  });

  test('every quarantined event can be reached, by its id too, and has actions', async () => {
    let last = '';
    for (let at = 0; at < 21; at += 1) {
      const event = { aggregate_type: 'order', aggregate_id: `${at}`, type: `placed.${at}` };
      last = await failDelivery(dashboard, agent, event, { code: 'http_400', message: 'No' });
    }
    const page = await open('/outbox');
    await press(page, 'Show more');
    await page.getByRole('button', { name: 'placed.20', exact: true }).waitFor();
    await page.keyboard.press('Control+k');
    await page.getByRole('combobox', { name: 'Search' }).fill(last);
    await page.getByRole('option', { name: /^Event / }).click();
    await see(page, 'Quarantined.');
    await press(page, 'Send again');
    await page.getByLabel('Reason').fill('Fixed');
    await confirm(page, 'Send again');
    await expect.poll(readPage(page), POLLING).toContain('1 event will be sent again.');
  });

  test('a bulk edit is one request, and a stopped action keeps the rest selected', async () => {
    await addJobs(agent, 'many', 230, { delay_seconds: 9999, ordering_key: 'acme' });
    await agent.call('POST', '/v1/queues/many/pause', {});
    const page = await open('/jobs?queue=many');
    let edits = 0;
    page.on('request', (request) => void (edits += Number(request.url().endsWith('/reschedule'))));
    await selectAll(page, 230);
    await press(page, 'Priority');
    await page.getByLabel('High').check();
    await confirm(page, 'Change 230 jobs');
    await see(page, '230 jobs changed.');
    expect(edits).toBe(1);

    await page.getByLabel('Select all rows').click();
    await press(page, 'Run later');
    await see(page, 'later jobs with the same ordering key wait');
    await confirm(page, 'Cancel');
    const stopped = Promise.withResolvers<void>();
    await page.route('**/v1/jobs/cancel', (route) => stopped.promise.then(() => route.continue()));
    await press(page, 'Cancel jobs');
    await press(page.getByRole('dialog'), 'Cancel 230 jobs');
    await confirm(page, 'Go back');
    stopped.resolve();
    await see(page, '20 jobs cancelled. You stopped it before the other 210 jobs.');
    await see(page, '210 selected');
  });

  test('a paused queue, a sleep and a past time are named for what they are', async () => {
    const [id] = await addJobs(agent, 'held', 1, { delay_seconds: 9999 });
    await agent.call('POST', '/v1/queues/held/pause', {});
    const page = await open(`/jobs/${id}`);
    await press(page, 'Run now');
    await confirm(page, 'Run the job now');
    await see(page, '1 job is due, but nothing starts in held until you resume it.');

    await openLive(page, '/queues/held');
    await press(page, 'Take the next task');
    await see(page, 'This queue is paused.');
    await agent.call('POST', '/v1/queues/held/resume', {});
    await page.getByText('This queue is paused.').waitFor({ state: 'detached' });

    await (await agent.claim('held')).wait('nap', 'sleep', {}, 86_400_000);
    await openLive(page, `/jobs/${id}`);
    await press(page, 'Reschedule');
    await press(page.getByRole('dialog'), 'Reschedule the job');
    await see(page, 'The job goes on when its wait ends.');

    await openLive(page, '/new-job');
    await page.locator('#job-type').fill('t');
    await page.locator('#job-queue').fill('later');
    await page.getByText('Other time').click();
    await page.getByLabel('Run at').fill('2020-01-01T10:00');
    await press(page, 'Add job');
    await expect.poll(readPage(page), POLLING).toContain('This time has passed.');
  });

  test("a workflow's question says who holds it, who may answer, and what a cancel does", async () => {
    await addJobs(agent, 'asks', 1);
    await (await agent.claim('asks')).wait('ask', 'question', { question: 'Ship it?' });
    const reader = await open('/needs-a-person?queue=asks', ['read']);
    await see(reader, 'To answer, you need the “human” scope.');
    const page = await open('/needs-a-person?queue=asks');
    await press(page, 'Take it');
    const { page: other, close } = await dashboard.person({ subject: 'bob' });
    onTestFinished(close);
    await openLive(other, '/needs-a-person?queue=asks');
    await see(other, 'maria has taken this.');
    await press(page, 'Cancel…');
    await expect.poll(readPage(page), POLLING).toContain('goes on without an answer');
    await confirm(page, 'Cancel the question');
  });

  test('failed tasks need a person, and a retry of many leads to them', async () => {
    const message = 'Gateway error: the card of this customer was declined by the bank';
    const ids = await addDeadJobs(agent, 'cards', 3, message);
    const page = await open('/jobs');
    await page.getByRole('link', { name: 'Needs a person 3' }).first().waitFor();
    await page.getByLabel('Add a filter').fill(`state:dead ${message.replace('error', 'Error')}`);
    await page.keyboard.press('Enter');
    await page.waitForURL(/state=dead/);
    await selectAll(page, 3);
    await press(page, 'Retry');
    await page.getByLabel('What changed?').fill('The bank is back');
    await confirm(page, 'Retry 3 jobs');
    await page.getByRole('link', { name: 'Show them' }).click();
    for (const id of ids) await page.locator(`#row-${id}`).waitFor();

    await openLive(page, '/history');
    await page.getByRole('link', { name: '3 payment.refund jobs' }).waitFor();
    await page.getByLabel('Name').fill('SAM');
    await press(page, 'Filter');
    await expect.poll(() => page.url(), POLLING).toContain('actor=sam%40acme.test');
  });

  test('all jobs that wait for the same code are retried at once', async () => {
    const [id] = await addJobs(agent, 'code', 3);
    for (let at = 0; at < 3; at += 1) await agent.claim('code');
    await query(`select leasehold.decline(job_id, owner, fencing_token, '{"code": "step_not_reached", "message": "No"}')
      from leasehold.job_state where queue = 'code'`);
    const page = await open(`/jobs/${id}`);
    await press(page, 'Retry all like it');
    await page.getByLabel('What changed?').fill('The step is gone');
    await confirm(page, 'Retry 3 jobs anyway');
    await expect.poll(readPage(page), POLLING).toContain('3 jobs will run again.');
  });

  test('the past says what it has not counted, and Back keeps its pages', async () => {
    await query(`select count(*) from generate_series(1, 2100) n,
      leasehold.enqueue(leasehold.new_job_id(), 'big', 'fill', to_jsonb(n))`);
    const page = await open(`/history?view=jobs&at=${new Date().toISOString()}`);
    await see(page, '2,000+');
    await see(page, 'other states may be missing');
    await press(page, 'Load more');
    const rows = page.locator('.past tbody tr');
    await rows.nth(199).getByRole('link').click();
    await page.waitForURL(/jobs\//);
    await page.goBack();
    await expect.poll(() => rows.count(), POLLING).toBe(200);
    await page.getByLabel('Time').fill('2999-01-01T00:00');
    await see(page, 'This time has not come yet');
  });
});
