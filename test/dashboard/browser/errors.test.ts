import type { Page } from 'playwright-core';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { createAgent, type Agent } from './support/agent.ts';
import { axeFaults } from './support/axe.ts';
import { createDashboardHarness, type DashboardHarness } from './support/dashboard-harness.ts';
import { withBrowser } from './support/chromium.ts';
import { addDeadJobs, addJobs, confirm, listIds, openLive, press } from './support/job-pages.ts';
import { withMouse } from './support/operator.ts';

withBrowser('the Errors page', () => {
  let dashboard: DashboardHarness;
  let agent: Agent;
  let page: Page;
  beforeAll(async () => {
    dashboard = await createDashboardHarness();
    agent = await createAgent(dashboard, 'agent-7');
    ({ page } = await dashboard.person({ subject: 'anna' }));
  });
  afterAll(() => dashboard.close());

  test('three clicks retry a group, and no job with another error', async () => {
    const refused = await addDeadJobs(agent, 'refunds', 3, 'Gateway answered 401');
    await addDeadJobs(agent, 'refunds', 2, 'The card was declined');
    await openLive(page, '');
    await page.getByRole('navigation').getByRole('link', { name: 'Errors' }).click();
    await page.getByText('5 jobs are dead for 2 reasons.').waitFor();
    expect(await axeFaults(page)).toEqual([]);
    await press(page, 'Retry 3');
    await page.getByLabel('What changed?').fill('New key');
    await confirm(page, 'Retry 3 jobs');
    await page.getByText('2 jobs are dead for 1 reason.').waitFor();
    expect(await listIds(agent, 'state=queued')).toEqual(refused);
  });

  test('a group is not cancelled if its count has changed', async () => {
    await addDeadJobs(agent, 'parcels', 2, 'The printer is jammed');
    await openLive(page, '/errors?queue=parcels');
    await press(page, 'Cancel 2');
    await page.getByLabel('Reason').fill('Old labels');
    await addDeadJobs(agent, 'parcels', 1, 'The printer is jammed');
    await press(page, 'Cancel 2 jobs');
    await page.getByText('The number has changed').waitFor();
    expect(await listIds(agent, 'queue=parcels&state=dead')).toHaveLength(3);
    expect(await page.getByLabel('Reason').inputValue()).toBe('Old labels');
    await confirm(page, 'Cancel 3 jobs');
    expect(await listIds(agent, 'queue=parcels&state=dead')).toEqual([]);
  });

  test('a dead job leads to the others, and one of them can be tried first', async () => {
    const [id] = await addDeadJobs(agent, 'mails', 3, 'The mailbox is full');
    await openLive(page, `/jobs/${id}`);
    await page.getByRole('link', { name: '2 other jobs' }).click();
    await press(page, 'Retry 3');
    await page.getByLabel('What changed?').fill('More space');
    await confirm(page, 'Try one first');
    await page.getByText('Waiting for a worker').waitFor();
    expect(await listIds(agent, 'queue=mails&state=dead')).toHaveLength(2);
  });

  test('a new group waits until the person asks for it', async () => {
    await addDeadJobs(agent, 'images', 1, 'The file is too large');
    await openLive(page, '/errors?queue=images');
    const names = page.getByRole('heading', { level: 3 });
    await names.waitFor();
    await page.getByText(/^\s*New\s+images/).waitFor();
    await addDeadJobs(agent, 'images', 2, 'Out of memory');
    await page.getByText('3 jobs are dead').waitFor();
    expect(await names.allTextContents()).toEqual(['The file is too large']);
    await press(page, '1 new error');
    await expect
      .poll(() => names.allTextContents())
      .toEqual(['Out of memory', 'The file is too large']);
  });

  test('a group that is too large for one request is retried completely', async () => {
    const { pool } = dashboard.deployment.database;
    await addDeadJobs(agent, 'outage', 1, 'Down');
    await pool.query(
      `select leasehold.enqueue(leasehold.new_job_id(), 'outage', 'payment.refund', '{}') from generate_series(1, 1000)`,
    );
    const failSome = `select leasehold.fail(job_id, 'w', fencing_token, '{"code": "handler_error", "message": "Down"}'::jsonb)
      from leasehold.claim('outage', 'w', gen_random_uuid(), p_limit => 100)`;
    for (let more = true; more;) more = (await pool.query(failSome)).rows.length > 0;
    await openLive(page, '/errors?queue=outage');
    await press(page, 'Retry 1,001');
    await page.getByLabel('What changed?').fill('It is back');
    await confirm(page, 'Retry 1,001 jobs');
    expect(await listIds(agent, 'queue=outage&state=dead')).toEqual([]);
  }, 120_000);

  test('after a lost response, a second click retries nothing twice and shows the true count', async () => {
    const { pool } = dashboard.deployment.database;
    await addDeadJobs(agent, 'lost', 3, 'Down');
    await openLive(page, '/errors?queue=lost');
    await press(page, 'Retry 3');
    await page.getByLabel('What changed?').fill('It is back');
    await page.evaluate(`{
      const real = window.fetch;
      window.fetch = async (request, init) => {
        const response = await real(request, init);
        if (!response.url.endsWith('jobs/retry')) return response;
        window.fetch = real;
        throw new TypeError('Failed to fetch');
      };
    }`);
    await press(page, 'Retry 3 jobs');
    await page.getByText('The server cannot be reached.').waitFor();
    await pool.query(
      `select leasehold.bury(s, now(), 'test', 'attempts_used_up', '{"code": "handler_error", "message": "Down"}') from leasehold.job_state s where queue = 'lost'`,
    );
    await page.getByLabel('What changed?').fill('It is really back');
    await confirm(page, 'Retry 3 jobs');
    await page.getByText('3 jobs will run again.').first().waitFor();
    expect(await listIds(agent, 'queue=lost&state=dead')).toHaveLength(3);
  });

  test('a stack shows the frames of the app, and folds the others', async () => {
    const { pool } = dashboard.deployment.database;
    const error = {
      name: 'TypeError',
      message: 'fetch failed',
      stack:
        'TypeError: fetch failed\n    at charge (/app/pay.js:12:3)\n    at run (/app/node_modules/leasehold/index.js:1:2)',
      causes: [{ name: 'Error', message: 'connect ECONNREFUSED' }],
    };
    await pool.query(
      `select leasehold.enqueue(leasehold.new_job_id(), 'traced', 'pay', '{"customer": "cus_9"}')`,
    );
    await pool.query(
      `select leasehold.fail(job_id, 'w', fencing_token, $1::jsonb, 'permanent') from leasehold.claim('traced', 'w', gen_random_uuid())`,
      [JSON.stringify(error)],
    );
    await openLive(page, '/jobs?search=fetch');
    await page.getByText('customer: cus_9').waitFor();
    await page.getByRole('link', { name: 'pay', exact: true }).click();
    const trace = page.getByRole('region', { name: 'Error' });
    expect((await trace.innerText()).split(/\n+/).slice(-4)).toEqual([
      'TypeError: fetch failed',
      'at charge (/app/pay.js:12:3)',
      '1 frame in packages and the runtime',
      'Caused by: connect ECONNREFUSED',
    ]);
    expect(await axeFaults(page)).toEqual([]);
  });

  test('the dialog says how many messages of a group differ', async () => {
    await addDeadJobs(agent, 'videos', 1, 'Cannot open wedding.mov');
    await addDeadJobs(agent, 'videos', 2, 'Cannot open holiday.mov');
    await openLive(page, '/errors?queue=videos');
    await press(page, 'Retry 3');
    expect(await page.getByRole('dialog').innerText()).toMatch(
      /2 different messages:\s+2 × Cannot open holiday.mov\s+1 × Cannot open wedding.mov/,
    );
  });

  test('task 17: mail is back, and three clicks run exactly its retries', async () => {
    const queue = 'smtp';
    const planned = await addJobs(agent, queue, 1, { delay_seconds: 172_800 });
    const fail = async (message: string): Promise<string> => {
      await addJobs(agent, queue, 1, { max_errors: 9 });
      const job = await agent.claim(queue);
      await job.fail('handler_error', message, 3600);
      return job.id;
    };
    const held: string[] = [];
    for (const n of [1, 2, 3, 4]) held.push(await fail(`connect ECONNREFUSED 10.0.0.${n}:587`));
    const other = await fail('connect ECONNREFUSED 10.0.0.1:6379');
    await openLive(page, '');
    await page.locator('[data-label=Retrying]').getByText('5').waitFor();
    const anna = withMouse(page);
    const row = page.locator('.group').filter({ hasText: ':587' });
    await anna.use(page.getByRole('navigation').getByRole('link', { name: 'Errors' }));
    await anna.use(row.getByRole('button', { name: 'Run 4 now' }));
    await page.getByText('4 different messages').waitFor();
    expect(await axeFaults(page)).toEqual([]);
    await anna.use(page.getByRole('button', { name: 'Run 4 jobs now' }));
    await row.getByText('Recovery unknown').waitFor();
    expect(anna.count()).toBe(3);
    expect(await listIds(agent, 'queue=smtp&state=queued')).toEqual(held);
    expect(await listIds(agent, 'queue=smtp&state=scheduled')).toEqual(planned);
    for (const _ of held) await (await agent.claim(queue)).complete();
    await row.getByText('No action needed').waitFor();

    await openLive(page, '/jobs?queue=smtp');
    await page.getByRole('link', { name: /^Retrying/ }).click();
    await expect.poll(() => page.getByRole('rowheader').count()).toBe(1);
    await page.locator(`a[href$="${other}"]`).first().waitFor();
  });

  test('task 18: five clicks cancel a wrong campaign, and no other job', async () => {
    const add = (campaign: string) =>
      addJobs(agent, 'news', 20, { payload: { campaign }, delay_seconds: 3600 });
    const [wrong, right] = [await add('spring'), await add('winter')];
    await openLive(page, '');
    const anna = withMouse(page);
    await anna.use(page.getByRole('navigation').getByRole('link', { name: 'Jobs' }));
    await anna.type(page.getByLabel('Add a filter'), 'campaign:spring\n');
    await page.getByRole('button', { name: 'Remove campaign:spring' }).waitFor();
    await anna.use(page.getByRole('checkbox').first());
    await anna.use(page.getByRole('button', { name: 'Cancel jobs' }));
    await anna.use(page.getByRole('button', { name: 'Cancel 20 jobs' }));
    await page.getByText('20 jobs cancelled.').first().waitFor();
    expect(anna.count()).toBeLessThanOrEqual(5);
    expect(await listIds(agent, 'queue=news&state=cancelled')).toEqual(wrong);
    expect(await listIds(agent, 'queue=news&state=scheduled')).toEqual(right);
  });

  test('a person who may only read gets no actions', async () => {
    const [id] = await addDeadJobs(agent, 'audit', 1, 'The gateway said no');
    const reader = await dashboard.person({ scopes: ['read'] });
    for (const path of ['/errors?queue=audit', '/jobs?queue=audit', `/jobs/${id}`]) {
      await openLive(reader.page, path);
      await reader.page.getByText('The gateway said no').first().waitFor();
      expect(await reader.page.getByText(/^(Retry\b|Cancel\b|Assign|New job|Run as)/).count()).toBe(
        0,
      );
      expect(await reader.page.getByRole('checkbox').count()).toBe(0);
    }
  });
});
