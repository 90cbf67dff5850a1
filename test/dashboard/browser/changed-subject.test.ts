/** An action applies to what the person saw, also if its subject changes while she decides. */
import type { Page } from 'playwright-core';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';

import type { Job } from '../../../shared/jobs/schemas.ts';
import { SCOPES } from '../../../shared/lib/names.ts';
import { createAgent, type Agent } from './support/agent.ts';
import { withBrowser } from './support/chromium.ts';
import { createDashboardHarness, type DashboardHarness } from './support/dashboard-harness.ts';
import { addDeadJobs, addJobs, confirm, openLive, press } from './support/job-pages.ts';

const see = (page: Page, text: string) => page.getByText(text).first().waitFor();

withBrowser('a subject that changes', () => {
  let dashboard: DashboardHarness;
  let agent: Agent;
  beforeAll(async () => {
    dashboard = await createDashboardHarness();
    agent = await createAgent(dashboard, 'sam');
  });
  afterAll(() => dashboard.close());

  async function open(path: string, scopes: readonly string[] = SCOPES): Promise<Page> {
    const { page, close } = await dashboard.person({ subject: 'maria', scopes: [...scopes] });
    onTestFinished(close);
    await openLive(page, path);
    return page;
  }
  const query = (text: string, values?: unknown[]) =>
    dashboard.deployment.database.pool.query(text, values);
  const retry = (job: string | undefined, anyway?: true) =>
    agent.call('POST', '/v1/jobs/retry', { job, reason: 'Mine', anyway });

  /** Claims the queue's next job, which then waits for code. */
  async function stop(queue: string, step: string): Promise<string> {
    const { id } = await agent.claim(queue);
    const message = `The job called "pay" without reaching the step "${step}". Mark it.`;
    await query(
      `select leasehold.decline(job_id, owner, fencing_token, $2) from leasehold.job_state where job_id = $1`,
      [id, { code: 'step_not_reached', message }],
    );
    await query(`select leasehold.edit_job($1, now() + '1 h', null, 'test')`, [id]);
    return id;
  }
  const ASKS = {
    start: async (queue: string) => {
      await addJobs(agent, queue, 1);
      const held = await agent.claim(queue);
      await held.ask('Shall I refund it?');
      return held.id;
    },
    change: async (queue: string, id: string) => {
      await retry(id);
      await (await agent.claim(queue)).ask('Shall I close the account?');
    },
  };
  const DIES = {
    start: async (queue: string) => (await addDeadJobs(agent, queue, 1, 'No paper'))[0] ?? '',
    change: async (queue: string, id: string) => {
      await retry(id);
      await (await agent.claim(queue)).fail('handler_error', 'Charged, but not shipped');
    },
  };
  const STOPS = {
    start: async (queue: string) => {
      await addJobs(agent, queue, 1);
      return await stop(queue, 'screen');
    },
    change: async (queue: string, id: string) => {
      await retry(id, true);
      await stop(queue, 'charge');
    },
  };

  /** The job has a step that may or may not have happened. */
  async function crash(queue: string): Promise<string> {
    const held = await agent.claim(queue);
    await held.step('charge', 'begun');
    await held.fail('crashed', 'No answer from the bank');
    return held.id;
  }
  const resolve = (id: string, happened: boolean) =>
    agent.call('POST', `/v1/jobs/${id}/resolve-step`, { name: 'charge', happened });
  const CRASHES = {
    start: async (queue: string) => {
      await addJobs(agent, queue, 1);
      return await crash(queue);
    },
    change: async (queue: string, id: string) => {
      await resolve(id, false);
      await retry(id);
      await crash(queue);
    },
  };
  const held = (change: (queue: string, id: string) => Promise<unknown>) => ({
    start: async (queue: string) => {
      const id = await ASKS.start(queue);
      await query(`select leasehold.claim_as_person('maria', gen_random_uuid(), null, $1)`, [id]);
      return id;
    },
    change: async (queue: string, id: string) => {
      await query(
        `select leasehold.release(job_id, owner, fencing_token) from leasehold.job_state where job_id = $1`,
        [id],
      );
      await change(queue, id);
    },
  });
  const awaitReply = async (queue: string, step: string) =>
    (await agent.claim(queue)).wait(step, 'signal', { signals: ['reply'] });
  const WAITS = {
    start: async (queue: string) => {
      const [id = ''] = await addJobs(agent, queue, 1);
      await awaitReply(queue, 'refund?');
      return id;
    },
    change: async (queue: string, job: string) => {
      await agent.call('POST', '/v1/jobs/signal', { job, name: 'reply' });
      const again = await agent.claim(queue);
      for (const step of ['refund?', 'close?'])
        await again.wait(step, 'signal', { signals: ['reply'] });
    },
  };
  const ENDS = {
    start: async (queue: string) => (await addJobs(agent, queue, 1))[0] ?? '',
    change: async (queue: string) => (await agent.claim(queue)).complete(),
  };
  const NEXT_YEAR = `${new Date().getFullYear() + 1}-06-02T03:04`;
  const MOVED = 'has moved on since you saw it';

  test.for([
    ['Answer and send back', 'Your answer', 'Send the answer', 'come back with something', ASKS],
    ['Complete', 'Result', 'Complete the job', 'come back with something', held(ASKS.change)],
    ['Retry', 'What changed?', 'Retry the job', MOVED, ASKS],
    ['Retry', 'What changed?', 'Retry the job', MOVED, DIES],
    ['Retry anyway', 'What changed?', 'Retry anyway', MOVED, STOPS],
    ['Cancel', 'Reason', 'Cancel the job', MOVED, DIES],
    ['Cancel', 'Reason', 'Cancel the job', MOVED, held(ASKS.change)],
    ['Cancel', 'Reason', 'Cancel the job', MOVED, held((_queue, id) => retry(id))],
    ['Assign', 'Note', 'Save', MOVED, ASKS],
    ['Assign', 'Note', 'Save', MOVED, DIES],
    ['It happened', 'Result', 'It happened', 'it has run again', CRASHES],
    ['Send signal', 'Payload', 'Send the signal', 'no longer waits', WAITS, '"yes"'],
    ['Reschedule', 'Run at', 'Reschedule the job', 'running or has ended', ENDS, NEXT_YEAR],
    ['Priority', 'Urgent', 'Change the job', 'running or has ended', ENDS],
  ] as const)('%s is refused, and keeps its text', async (row) => {
    const [button, field, send, refusal, job, text = 'Yes, go ahead'] = row;
    const queue = `q${crypto.randomUUID()}`;
    const id = await job.start(queue);
    const page = await open(`/jobs/${id}`);
    await press(page, button);
    const dialog = page.getByRole('dialog');
    const input = dialog.getByLabel(field);
    const isChoice = button === 'Priority';
    await (isChoice ? input.check() : input.fill(text));
    await job.change(queue, id);
    const { state, attempts, run_at, steps, dead, escalated } = await dashboard.worker.job(id);
    await press(dialog, send);
    await dialog.getByRole('alert').getByText(refusal).waitFor();
    expect(await (isChoice ? input.isChecked() : input.inputValue())).toBe(isChoice || text);
    const before = { state, attempts, run_at, steps, dead, escalated, lease: null };
    expect(await dashboard.worker.job(id)).toMatchObject(before);
  });

  test('a rerun leaves a job alone that has died again', async () => {
    const job = await DIES.start('rerun');
    const rerun = async (seen: Job) => {
      const body = { job, reason: 'Again', stopped_until: seen.dead?.since };
      return await agent.call('POST', '/v1/jobs/rerun', body);
    };
    const first = await dashboard.worker.job(job);
    await DIES.change('rerun', job);
    expect(await rerun(first)).toMatchObject({ outcome: 'changed' });
    const body = { job, reason: 'Again', state: 'succeeded', stopped_until: first.dead?.since };
    await expect(agent.call('POST', '/v1/jobs/rerun', body)).rejects.toThrow('does not apply');
    expect(await rerun(await dashboard.worker.job(job))).toMatchObject({ outcome: 'added' });
  });

  test('the dialog says that a dead job is cancelled with its children', async () => {
    await addJobs(agent, 'parent', 1);
    const parent = await agent.claim('parent');
    await parent.spawn('mails', 'children', 2);
    await parent.fail('handler_error', 'No paper');
    const page = await open(`/jobs/${parent.id}`);
    await press(page, 'Cancel with children');
    await see(page, 'The job will be cancelled');
    await confirm(page, 'Cancel the job');
    expect((await dashboard.worker.job(parent.id)).state).toBe('cancelled');
  });

  test('a dialog shows its question, and its draft stays with that question', async () => {
    const id = await ASKS.start('drafts');
    const page = await open(`/jobs/${id}`);
    const dialog = page.getByRole('dialog');
    await press(page, 'Answer and send back');
    await dialog.getByText('Shall I refund it?').waitFor();
    await dialog.getByLabel('Your answer').fill('Yes, go ahead');
    await page.keyboard.press('Escape');
    await ASKS.change('drafts', id);
    await page.locator('.answer').getByText('close the account').waitFor();
    await press(page, 'Answer and send back');
    expect(await dialog.getByLabel('Your answer').inputValue()).toBe('');
  });

  test('jobs that wait for code are grouped by their steps, and retried by group', async () => {
    await addJobs(agent, 'code', 4);
    const [first, paid] = [await stop('code', 'screen'), await stop('code', 'charge')];
    await stop('code', 'screen');
    const page = await open('/jobs?queue=code');
    const row = page.locator(`#row-${first}`);
    await row.getByText('Needs code').waitFor();
    await row.getByText('without reaching the step "screen".').waitFor();
    await openLive(page, `/jobs/${first}`);
    await page.getByRole('button', { name: 'Retry anyway' }).waitFor();
    expect(await page.getByRole('button', { name: 'Run now' }).count()).toBe(0);

    await openLive(page, '/errors?queue=code');
    const group = page.getByRole('listitem').filter({ hasText: 'step "screen"' });
    await group.getByRole('link', { name: '2 jobs' }).waitFor();
    await press(group, 'Retry anyway');
    await page.getByLabel('What changed?').fill('It is gone');
    await stop('code', 'screen');
    await press(page.getByRole('dialog'), 'Retry 2 jobs anyway');
    await see(page, 'The number has changed');
    await confirm(page, 'Retry 3 jobs anyway');
    await see(page, '3 jobs will run again.');
    expect(await dashboard.worker.job(paid)).toMatchObject({ waiting_for: 'code' });
    await see(await open(`/jobs/${paid}`, ['read']), 'you need the “operate” scope');
  });

  test('History lists just the jobs of one action, as they are now', async () => {
    const ids = await addDeadJobs(agent, 'twice', 5, 'No');
    await agent.call('POST', '/v1/jobs/retry', { jobs: ids.slice(0, 2), reason: 'First' });
    await agent.call('POST', '/v1/jobs/retry', { jobs: ids.slice(2), reason: 'Second' });
    await (await agent.claim('twice')).complete();
    const page = await open('/history?queue=twice');
    await page.getByRole('link', { name: '2 payment.refund jobs' }).click();
    await page.locator('.jobs').getByText('Succeeded').waitFor();
    const rows = await page.locator('[id^=row-]').evaluateAll((all) => all.map(({ id }) => id));
    expect(rows).toEqual([`row-${ids[1]}`, `row-${ids[0]}`]);
  });

  test('a running job is only asked to stop, and the notice says so', async () => {
    await addJobs(agent, 'busy', 3);
    await agent.claim('busy');
    const page = await open('/jobs?queue=busy');
    await page.setViewportSize({ width: 390, height: 800 });
    await page.getByLabel('Select all rows').click();
    await press(page, 'Cancel jobs');
    await confirm(page, 'Cancel 3 jobs');
    expect(await page.locator('.notice').innerText()).toContain(
      '2 jobs cancelled. 1 running job was asked to stop.',
    );
  });

  test('what a row, a timeline and a payload print finds their job', async () => {
    const payload = { crates: 6, customer: 'Linh Nguyễn', from: 'Tom <tom@old.invalid>' };
    const [id] = await addJobs(agent, 'pasted', 1, { payload });
    await (await agent.claim('pasted')).fail('no_route', 'The carrier has no route, sorry.');
    const page = await open('/jobs?queue=pasted');
    const row = page.locator(`#row-${id}`);
    const texts = [
      await row.locator('small').innerText(),
      await row.locator('.j-what').innerText(),
    ];
    await openLive(page, `/jobs/${id}`);
    const timeline = page.getByRole('region', { name: 'Timeline' });
    texts.push(await timeline.getByText('The carrier has no route').first().innerText());
    texts.push(JSON.stringify(payload, null, 1).replaceAll('\n', ''), 'no_route: The carrier…');
    texts.push('nguyen,', '<tom@old.invalid>', 'since:30 min "crates": 6');
    for (const text of texts) {
      await openLive(page, '/jobs');
      await page.getByLabel('Add a filter').fill(text);
      await page.keyboard.press('Enter');
      await page.waitForURL(/search=/);
      await row.or(page.getByText('No jobs match')).waitFor();
      expect(await row.count(), `a search for ${text}`).toBe(1);
    }
  });
});
