/** The timeline of a job with steps, and what a person can do on it. */
import type { Locator, Page } from 'playwright-core';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { createAgent, type Agent, type HeldJob } from './support/agent.ts';
import { axeFaults } from './support/axe.ts';
import {
  createDashboardHarness,
  type DashboardHarness,
  type Person,
} from './support/dashboard-harness.ts';
import { withBrowser } from './support/chromium.ts';

withBrowser('steps on the dashboard', () => {
  let dashboard: DashboardHarness;
  let agent: Agent;
  let anna: Person;
  let page: Page;
  beforeAll(async () => {
    dashboard = await createDashboardHarness();
    agent = await createAgent(dashboard, 'agent-7');
    anna = await dashboard.person({ subject: 'anna' });
    ({ page } = anna);
  });
  afterAll(() => dashboard.close());

  async function start(queue: string): Promise<HeldJob> {
    await agent.call('PUT', `/v1/queues/${queue}`, { delivery: 'pull', max_errors: 1 });
    await agent.call('POST', '/v1/jobs', { queue, type: 'order.fulfil', payload: {} });
    return await agent.claim(queue);
  }
  async function open(path: string): Promise<void> {
    await page.goto(`/dashboard/${path}`);
    await page.getByText('Live', { exact: true }).waitFor();
  }
  const row = (name: string): Locator =>
    page.locator('.entry').filter({ has: page.locator(`.entry-name:text-is("${name}")`) });
  const press = (name: string, within: Locator | Page = page): Promise<void> =>
    within.getByRole('button', { name, exact: true }).click();
  async function confirm(name: string): Promise<void> {
    await press(name, page.getByRole('dialog'));
    await page.getByRole('dialog').waitFor({ state: 'detached' });
  }
  const stepsOf = async ({ id }: HeldJob): Promise<unknown> =>
    (await dashboard.worker.job(id)).steps;

  test('a job that waits for code says why, and can be retried anyway', async () => {
    const { id } = await start('renamed');
    const message = `The new step "bill" comes first. ${'Roll back. '.repeat(20)}Or retry anyway.`;
    await dashboard.deployment.database.pool.query(
      'select leasehold.decline(job_id, owner, fencing_token, $2) from leasehold.job_state where job_id = $1',
      [id, { code: 'step_not_reached', message }],
    );
    await open(`jobs/${id}`);
    await page.getByText(`Waiting for other code. ${message}`).waitFor();
    await press('Retry anyway');
    await page.getByLabel('What changed?').fill('The step is new');
    await confirm('Retry anyway');
    expect(await dashboard.worker.job(id)).toMatchObject({ state: 'queued' });
  });

  test('logs and progress appear under their attempt and step, without a reload', async () => {
    let job = await start('logs');
    let seq = 0;
    const write = (...chunks: object[]) =>
      agent.call('POST', `/v1/leases/${job.id}/output`, {
        fencing_token: job.fencingToken,
        chunks: chunks.map((chunk) => ({ seq: (seq += 1), kind: 'log', name: 'info', ...chunk })),
      });
    await open(`jobs/${job.id}`);
    await write(
      { value: { message: '<img src=x> Starting', fields: { rows: 3 } } },
      { kind: 'progress', value: { fraction: 0.4, text: 'Reading' } },
    );
    await row('Attempt 1').getByText('<img src=x> Starting rows=3').waitFor();
    await page.getByText('40 % · Reading').waitFor();
    await write(
      ...Array.from({ length: 20 }, (_, at) => ({
        step: 'charge',
        value: { message: `Try ${at}.` },
      })),
    );
    await job.step('charge');
    await row('charge').getByText('Try 19.').waitFor();
    await press('Show 8 earlier lines');
    await row('charge').getByText('Try 0.').waitFor();
    await job.wait('go', 'signal', { signals: ['go'] });
    await agent.call('POST', '/v1/jobs/signal', { job: job.id, name: 'go' });
    job = await agent.claim('logs');
    await write({ name: 'error', value: { message: 'The last words' } });
    await job.complete();
    await row('Continued').getByText('error The last words').waitFor();
    expect(await axeFaults(page)).toEqual([]);
  });

  test('attempts, steps, waits and signals appear in their order, without a reload', async () => {
    const signals = { signals: ['accepted', 'declined'] };
    let job = await start('live');
    await open(`jobs/${job.id}`);
    await row('Attempt 1').getByText('Running').waitFor();
    await job.step('charge', 'done', { card: 'secret' });
    await job.progress('charged');
    await row('charge').getByText('Done').waitFor();
    expect(await page.getByText('secret').count()).toBe(0);
    await press('charge');
    await page.getByText('secret').waitFor();
    await job.wait('reply', 'signal', signals);
    await agent.call('POST', '/v1/jobs/signal', { job: job.id, name: 'accepted' });
    await row('reply').getByText('accepted or declined').waitFor();
    job = await agent.claim('live');
    await job.wait('reply', 'signal', signals);
    await job.complete();
    await row('reply').getByText('accepted', { exact: true }).waitFor();
    expect(await page.locator('.entry.main .entry-name').allTextContents()).toEqual([
      'charge',
      'reply',
    ]);
    await press('Full history');
    await row('Continued').getByText('Done').waitFor();
    expect(
      await page.locator('button.entry-name, .entry-name:text-is("Signal")').allTextContents(),
    ).toEqual(['Attempt 1', 'charge', 'reply', 'Signal', 'Continued']);
  });

  test('the list says what each job waits for', async () => {
    await (await start('list')).wait('cool off', 'sleep', {}, 3 * 86_400_000);
    await (await start('list')).wait('reply', 'signal', { signals: ['accepted'] });
    await open('jobs?queue=list');
    await page.getByRole('row', { name: /Sleeping, continues in [23] ?d/ }).waitFor();
    expect(await page.getByRole('row', { name: /Waiting for a signal/ }).count()).toBe(1);
  });

  test('a parent follows its children, and they link to each other', async () => {
    const job = await start('family');
    await job.spawn('mails', 'family', 3);
    await job.wait('mails/joined', 'join');
    await open(`jobs/${job.id}`);
    await press('mails');
    const children = row('mails').getByRole('listitem');
    await children.nth(2).waitFor();
    await (await agent.claim('family')).complete();
    await row('mails').getByText('2 open, 1 succeeded').waitFor();
    expect(await axeFaults(page)).toEqual([]);
    await children.filter({ hasText: 'Succeeded' }).getByRole('link').click();
    await page.getByRole('heading', { name: 'email.notify' }).waitFor();
    await page.getByRole('link', { name: 'Parent job' }).click();
    await page.getByText('Waiting for its children').waitFor();
  });

  test('a parent is cancelled with its children', async () => {
    const job = await start('cancel');
    await job.spawn('mails', 'mails', 2);
    await job.wait('mails/joined', 'join');
    await open(`jobs/${job.id}`);
    await press('Cancel');
    await page
      .getByText('Its unfinished children and their descendants will be cancelled')
      .waitFor();
    expect(await axeFaults(page)).toEqual([]);
    await confirm('Cancel the job');
    await row('Wait for mails').getByText('Withdrawn').waitFor();
    expect(await stepsOf(job)).toMatchObject([{ children: { cancelled: 2 } }, {}]);
  });

  test('a choice answers a question on the timeline, and the job continues with it', async () => {
    const question = { question: 'Ship it?', choices: ['ship', 'refund'] };
    let job = await start('choice');
    await job.wait('approve', 'question', question);
    await open(`jobs/${job.id}`);
    await press('refund', row('approve'));
    await confirm('Send the answer');
    await expect
      .poll(async () => (await dashboard.worker.job(job.id)).waiting_for, { timeout: 20_000 })
      .toBeNull();
    job = await agent.claim('choice');
    await job.wait('approve', 'question', question);
    await job.complete();
    await row('approve').getByText('Answered by anna: refund').waitFor();
    await press('approve');
    await row('approve').getByText('answer "refund"').waitFor();
  });

  test('a free answer is saved as text, but not while another person has the question', async () => {
    await (await start('free')).wait('amount', 'question', { question: 'How much?' });
    await open('needs-a-person?queue=free');
    await page.getByLabel('Your answer').fill('10');
    const { pool } = dashboard.deployment.database;
    const { rows } = await pool.query<{ job_id: string; fencing_token: string }>(
      `select job_id, fencing_token from leasehold.claim_as_person('ben', gen_random_uuid(), '["free"]')`,
    );
    await press('Send the answer');
    await page.getByText('Someone else has taken this job').waitFor();
    await pool.query(`select leasehold.release($1, 'ben', $2)`, [
      rows[0]?.job_id,
      rows[0]?.fencing_token,
    ]);
    await press('Send the answer');
    await page.getByText('No job needs a person').waitFor();
    expect(await dashboard.worker.job(String(rows[0]?.job_id))).toMatchObject({
      result: '10',
      finished_by: 'anna',
    });
  });

  test.for(['needs-a-person?queue=', 'jobs/'])(
    'a question has the form of a result, with its refusal beside the field: %s',
    async (path) => {
      const queue = path === 'jobs/' ? 'form-in-dialog' : 'form-on-page';
      const job = await start(queue);
      await job.wait('amount', 'question', { question: 'How much?' });
      await open(path + (path === 'jobs/' ? job.id : queue));
      if (path === 'jobs/') await press('Answer', row('amount'));
      await press('Send the answer');
      await page.locator('.field', { hasText: 'Your answer' }).getByRole('alert').waitFor();
      await page.getByLabel('Write it as JSON instead').check();
      await page.getByLabel('Your answer as JSON').fill('{"cents": 1200}');
      expect(await axeFaults(page)).toEqual([]);
      await press('Send the answer');
      const id = String((await stepsOf(job))[0]?.question_id);
      await expect
        .poll(async () => (await dashboard.worker.job(id)).result, { timeout: 10_000 })
        .toEqual({ cents: 1200 });
    },
  );

  test('a person who is no operator can release and cancel the job that they have taken', async () => {
    const job = await start('support');
    await job.ask('What now?');
    const ben = await dashboard.person({ subject: 'ben', scopes: ['read', 'human'] });
    await ben.page.goto(`/dashboard/jobs/${job.id}`);
    for (const name of ['Take it', 'Release', 'Take it', 'Cancel', 'Cancel the job'])
      await press(name, ben.page);
    await ben.page.getByText('The job was cancelled.').waitFor();
    expect(await dashboard.worker.job(job.id)).toMatchObject({
      state: 'cancelled',
      finished_by: 'ben',
    });
    await ben.close();
  });

  test.each([
    ['dead', 'Retry the job'],
    ['escalated', 'Send the answer'],
  ])('a job that is %s is retried from a step', async (state, button) => {
    const job = await start(state);
    for (const name of ['load', 'render', 'upload']) await job.step(name);
    await (state === 'dead' ? job.fail('empty', 'the file is empty') : job.ask('What now?'));
    await open(`jobs/${job.id}`);
    await press('render');
    await press('Retry from this step', row('render'));
    await page.getByText('“render” and all later steps run again').waitFor();
    await page.getByRole('dialog').getByRole('textbox').fill('The font is there now.');
    await confirm(button);
    await row('upload').waitFor({ state: 'detached' });
    expect(await dashboard.worker.job(job.id)).toMatchObject({
      state: 'queued',
      steps: [{ name: 'load' }],
    });
  });

  test('uncertain steps are marked as done, with a result, or as not done', async () => {
    const job = await start('cards');
    await job.step('charge', 'begun');
    await job.step('ship', 'begun');
    await job.fail('crashed', 'no answer from the card service');
    await open(`jobs/${job.id}`);
    await row('charge').getByText('Uncertain').waitFor();
    expect(await axeFaults(page)).toEqual([]);
    await press('It happened', row('charge'));
    await page.getByLabel('Result').fill('{"id": "ch_1"}');
    await page.getByLabel('JSON', { exact: true }).check();
    await confirm('It happened');
    await press('It did not happen', row('ship'));
    await page.getByText('it will happen twice').waitFor();
    await confirm('It did not happen');
    await row('ship').getByText('Retrying').waitFor();
    await row('Step resolved').getByText('charge · done · anna').waitFor();
    expect(await stepsOf(job)).toMatchObject([
      { state: 'done', result_json: '{"id":"ch_1"}' },
      { state: 'retrying' },
    ]);
    expect(anna.complaints).toEqual([]);
  });
});
