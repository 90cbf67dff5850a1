/** Nothing that a person has typed is lost, cut, changed or moved. */
import type { Page } from 'playwright-core';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';

import { createAgent, type Agent } from './support/agent.ts';
import { withBrowser } from './support/chromium.ts';
import { createDashboardHarness, type DashboardHarness } from './support/dashboard-harness.ts';
import { addJobs, confirm, listIds, openLive, press } from './support/job-pages.ts';

withBrowser('typed text', () => {
  let dashboard: DashboardHarness;
  let agent: Agent;
  beforeAll(async () => {
    dashboard = await createDashboardHarness();
    agent = await createAgent(dashboard, 'agent-1');
  });
  afterAll(() => dashboard.close());

  async function open(path: string): Promise<Page> {
    const { page, close } = await dashboard.person({ subject: 'maria' });
    onTestFinished(close);
    await openLive(page, path);
    return page;
  }
  const query = (text: string) => dashboard.deployment.database.pool.query(text);

  async function addQuestion(queue: string): Promise<string> {
    await addJobs(agent, queue, 1);
    const held = await agent.claim(queue);
    await held.ask('How much?');
    return held.id;
  }

  test('Enter is a new line, a long answer is refused whole, and text stays text', async () => {
    const id = await addQuestion('lines');
    const page = await open(`/needs-a-person?job=${id}`);
    await page.locator('#answer').fill('x'.repeat(4104));
    await press(page, 'Send the answer');
    await page.getByText('at most 4,000 characters, and yours has 4,104').waitFor();
    await page.locator('#answer').fill('');
    await press(page, 'I did it myself…');
    await page.getByRole('dialog').getByLabel('Result').pressSequentially('12.50\nnull');
    await confirm(page, 'Complete the job');
    expect((await dashboard.worker.job(id)).result).toBe('12.50\nnull');
  });

  test.for([
    { text: '12.50', format: 'Text', result: '12.50' },
    { text: '{"cents": 1250}', format: 'JSON', result: { cents: 1250 } },
  ])('$text is stored as $format if the person says so', async ({ text, format, result }) => {
    const id = await addQuestion(format);
    const page = await open(`/needs-a-person?job=${id}`);
    await press(page, 'I did it myself…');
    const dialog = page.getByRole('dialog');
    await dialog.getByLabel('JSON').check();
    await dialog.getByLabel('Result').fill('null');
    await press(dialog, 'Complete the job');
    await dialog.getByText('there is no result').waitFor();
    await dialog.getByLabel(format).check();
    await dialog.getByLabel('Result').fill(text);
    await confirm(page, 'Complete the job');
    expect((await dashboard.worker.job(id)).result).toEqual(result);
  });

  test('a reason stays with the jobs that it was typed for', async () => {
    const page = await open('');
    const reasons = [];
    for (const queue of ['pair-a', 'pair-b']) await addJobs(agent, queue, 2);
    for (const queue of ['pair-a', 'pair-b', 'pair-a']) {
      await openLive(page, `/jobs?queue=${queue}`);
      await page.getByLabel('Select all rows').click();
      await press(page, 'Cancel jobs');
      reasons.push(await page.getByLabel('Reason').inputValue());
      await page.getByLabel('Reason').fill(`About ${queue}`);
    }
    expect(reasons).toEqual(['', '', 'About pair-a']);
  });

  test("a deleted schedule's draft doesn't appear on a new one with its name", async () => {
    const put = () =>
      agent.call('PUT', '/v1/schedules/nightly', {
        cron: '0 3 * * *',
        time_zone: 'UTC',
        queue: 'q',
        type: 'export',
        payload: {},
      });
    await put();
    const page = await open('/schedules?edit=nightly');
    await page.getByLabel('When').fill('0 4 * * *');
    await query(`select leasehold.delete_schedule('nightly', 'sam')`);
    await put();
    await page.reload();
    expect(await page.getByLabel('When').inputValue()).toBe('0 3 * * *');
    const runs = page.getByRole('list', { name: 'Next runs' }).locator('li');
    const run = await runs.first().innerText();
    expect(run).toMatch(/ 20\d\d 03:00 UTC$/);
  });

  test('a task is added once after a lost response and a reload, and has a link', async () => {
    await agent.call('PUT', '/v1/queues/once', { delivery: 'pull' });
    const page = await open('/new-job?queue=once');
    await page.getByLabel('Title').fill('Call Anna');
    await page.route('**/v1/jobs', (route) => route.fetch().then(() => route.abort()), {
      times: 1,
    });
    await press(page, 'Add task');
    await page.getByText('The server cannot be reached.').waitFor();
    await page.reload();
    await press(page, 'Add task');
    await page.getByRole('link', { name: 'Open it' }).click();
    const ids = await listIds(agent, 'queue=once');
    expect(ids).toHaveLength(1);
    expect(page.url()).toContain(ids[0]);
  });

  test('she takes a lost task again with her text, and is asked before a sign-out deletes it', async () => {
    const [id] = await addJobs(agent, 'again', 1);
    await agent.call('PUT', '/v1/queues/again', { max_errors: 5 });
    const page = await open('/queues/again');
    await press(page, 'Take the next task');
    await page.getByLabel('Result, or why it failed').fill('Half of it');
    await query(
      `select leasehold.release(job_id, owner, fencing_token) from leasehold.job_state where job_id = '${id}'`,
    );
    await page.reload();
    await page.getByText('You no longer hold this task.').waitFor();
    await press(page, 'Take the next task');
    await page.getByRole('timer').waitFor();
    await press(page, 'Sign out');
    await confirm(page, 'Go back');
    await press(page, 'Complete');
    await page.getByText('The task is complete.').waitFor();
    expect((await dashboard.worker.job(id ?? '')).result).toBe('Half of it');
  });

  test('a sign-out whose response is lost still discards what she typed', async () => {
    const page = await open(`/needs-a-person?job=${await addQuestion('leaving')}`);
    await page.locator('#answer').fill('A private note');
    await page.route('**/sign-out', (route) => route.fetch().then(() => route.abort()));
    await press(page, 'Sign out');
    await press(page, 'Discard and sign out');
    await expect
      .poll(() => page.evaluate('JSON.stringify(localStorage)').catch(() => 'private'))
      .not.toContain('private');
  });

  test('a dialog whose response is lost says that it may have worked', async () => {
    await agent.call('PUT', '/v1/schedules/lost', {
      cron: '0 3 * * *',
      time_zone: 'UTC',
      payload: {},
      queue: 'lost',
      type: 'lost',
    });
    const page = await open('/schedules?edit=lost');
    await page.route('**/run', (route) => route.fetch().then(() => route.fulfill({ status: 502 })));
    await press(page, 'Run now');
    await press(page, 'Add the job');
    await page.getByRole('dialog').getByText('It may have worked anyway.').waitFor();
    expect(await listIds(agent, 'queue=lost')).toHaveLength(1);
  });

  test("saving a limit's rate keeps a colleague's concurrency", async () => {
    await query(`insert into leasehold.limits values ('llm', 10, 1000, null, 8)`);
    await agent.call('PUT', '/v1/limits/llm', { key: '', concurrency: 6 });
    const page = await open('/limits?name=llm');
    await page.getByLabel('Units').fill('0.5');
    await agent.call('PUT', '/v1/limits/llm', { key: '', concurrency: 2 });
    await press(page, 'Save');
    expect(await page.locator('.notice').innerText()).toBe(
      'Work in llm without a key now allows 0.5 per 1 s, 2 at once.',
    );
  });
});
