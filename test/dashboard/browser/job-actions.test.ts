import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import type { Page, Route } from 'playwright-core';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { createAgent, type Agent } from './support/agent.ts';
import { axeFaults } from './support/axe.ts';
import { createDashboardHarness, type DashboardHarness } from './support/dashboard-harness.ts';
import { withBrowser } from './support/chromium.ts';
import { addDeadJobs, addJobs, confirm, listIds, openLive, press } from './support/job-pages.ts';

withBrowser('actions on one job', () => {
  let dashboard: DashboardHarness;
  let agent: Agent;
  let page: Page;
  beforeAll(async () => {
    dashboard = await createDashboardHarness();
    agent = await createAgent(dashboard, 'agent-7');
    ({ page } = await dashboard.person({ subject: 'anna' }));
  });
  afterAll(() => dashboard.close());

  const read = (id = ''): Promise<unknown> => agent.call('GET', `/v1/jobs/${id}`);

  test('a new job is added once, after a lost answer and a double click', async () => {
    const [old] = await addJobs(agent, 'hand', 1);
    await openLive(page, '/jobs?queue=hand');
    await page.getByRole('link', { name: 'New job' }).click();
    await press(page, 'Edit as JSON');
    await page.getByLabel('Job type').fill('email.send');
    await page.getByLabel('Payload', { exact: true }).fill('{"order": 9007199254740993}');
    await press(page, 'Add job');
    await page.getByText('9007199254740993 would be rounded').waitFor();
    expect(await axeFaults(page)).toEqual([]);
    expect(await listIds(agent, 'queue=hand')).toEqual([old]);
    await page.getByLabel('Payload', { exact: true }).fill('{"order": "9007199254740993"}');
    await press(page, 'In 10 min');
    await page.evaluate(() => {
      const send = globalThis.fetch.bind(globalThis);
      globalThis.fetch = async (url, init) => {
        const answer = await send(url, init);
        if ((url as Request).method !== 'POST') return answer;
        globalThis.fetch = send;
        throw new Error('The answer is lost.');
      };
    });
    await press(page, 'Add job');
    await page.getByText('The server cannot be reached').waitFor();
    await page.getByRole('button', { name: 'Add job' }).dblclick();
    await page.getByRole('heading', { name: 'email.send' }).waitFor();
    const ids = await listIds(agent, 'type=email.send');
    expect(await Promise.all(ids.map(read))).toMatchObject([
      { queue: 'hand', waiting_for: 'time', payload: { order: '9007199254740993' } },
    ]);
  });

  test('a backfill shows its dry run, and runs each job once after a lost answer', async () => {
    await addJobs(agent, 'backfill', 2, { type: 'report.build' });
    for (const _ of [1, 2]) await (await agent.claim('backfill')).complete();
    await openLive(page, '/jobs?type=report.build&state=succeeded');
    await press(page, 'Rerun all');
    await page.getByLabel('Jobs per second').fill('many');
    await press(page, 'Preview');
    await page.getByText('Enter a whole number').waitFor();
    await page.getByLabel('Jobs per second').fill('1');
    await press(page, 'Preview');
    await page.getByText('The last one is due at').waitFor();
    await page.getByLabel('Reason').fill('The totals were wrong.');
    expect(await axeFaults(page)).toEqual([]);
    await page.route('**/v1/jobs/reruns', (route) => route.fetch().then(() => route.abort()), {
      times: 1,
    });
    await press(page, 'Rerun 2 jobs');
    await page.getByText('The server cannot be reached').waitFor();
    await confirm(page, 'Rerun 2 jobs');
    expect(await listIds(agent, 'queue=backfill')).toHaveLength(4);
  });

  test('a succeeded job is rerun once, after a lost answer, and stays as it is', async () => {
    const body = { queue: 'hooks', type: 'hook.send', payload: { n: 1 }, unique_key: 'u' };
    await agent.call('POST', '/v1/jobs', body);
    const old = await agent.claim('hooks');
    await openLive(page, `/jobs/${old.id}`);
    await page.getByRole('link', { name: 'Copy and edit' }).waitFor();
    expect(await page.getByRole('button', { name: 'Rerun' }).count()).toBe(0);
    await old.complete({ status: 200 });
    await press(page, 'Rerun');
    await page.getByLabel('Reason').fill('The receiver lost it.');
    expect(await axeFaults(page)).toEqual([]);
    const loseAnswer = async (route: Route) => {
      await route.fetch();
      await route.abort();
    };
    await page.route('**/v1/jobs/rerun', loseAnswer);
    await press(page, 'Rerun the job');
    await page.getByText('The server cannot be reached').waitFor();
    await page.unroute('**/v1/jobs/rerun');
    await press(page, 'Rerun the job');
    await page.waitForURL((url) => !url.pathname.endsWith(old.id));

    const id = page.url().slice(-36);
    expect((await listIds(agent, 'queue=hooks')).toSorted()).toEqual([id, old.id].toSorted());
    expect(await read(id)).toMatchObject({
      state: 'queued',
      payload: { n: 1 },
      created_by: 'anna',
    });
    expect(await read(old.id)).toMatchObject({ result: { status: 200 }, unique_key: 'u' });
  });

  test("a filter has an exact count, which follows a tag's jobs", async () => {
    const job = { queue: 'mailing', type: 'news.send', payload: {}, tags: ['march'] };
    for (const length of [1000, 234])
      await agent.call('POST', '/v1/jobs/batch', { jobs: Array.from({ length }, () => job) });
    await openLive(page, '/jobs?tag=march');
    await page.getByText('1,234 matching jobs: 1,234 queued').waitFor();
    await (await agent.claim('mailing')).complete();
    await page.getByText('1,234 matching jobs: 1,233 queued, 1 succeeded').waitFor();
    expect(await axeFaults(page)).toEqual([]);

    await openLive(page, '/jobs?type=news.send&state=succeeded');
    await page.getByText('1 matching job', { exact: true }).waitFor();
    await (await agent.claim('mailing')).complete();
    await press(page, 'Count again');
    await page.getByText('2 matching jobs').waitFor();
  });

  test('a copy has the edited payload, and all tags, keys and options', async () => {
    const options = {
      tags: ['a, b', 'vip'],
      ordering_key: 'cus_1',
      dedup_key: 'refund-1',
      priority: 'high',
      max_attempts: 9,
      max_errors: 4,
      escalate_after: 7,
      retry_for_seconds: 600,
      schema_version: 2,
      headers: { tenant: 'acme' },
      payload_types: { at: 'Date' },
    };
    const [id] = await addJobs(agent, 'copies', 1, { ...options, payload: { cents: 1 } });
    await openLive(page, `/jobs/${id}`);
    await page.getByRole('link', { name: 'Copy and edit' }).click();
    const payload = page.getByRole('textbox', { name: 'Payload' });
    await payload.fill((await payload.inputValue()).replace('1', '2'));
    await press(page, 'Add job');
    await page.getByText('has the same dedup key').waitFor();
    await (await agent.claim('copies')).complete();
    await press(page, 'Add job');
    await page.getByText('Job added.').waitFor();
    const [, copy] = await listIds(agent, 'queue=copies');
    expect(await read(copy)).toMatchObject({ ...options, payload: { cents: 2 } });
  });

  test('the copy of a job with a very large number has a warning', async () => {
    const [id] = await addJobs(agent, 'large', 1, { payload: { orders: [2 ** 53] } });
    await openLive(page, `/new-job?from=${id}`);
    expect(await page.getByText('very large number').innerText()).toContain('may be rounded');
  });

  test('a job is rescheduled in the time zone of the person, and gets another priority', async () => {
    const [id] = await addJobs(agent, 'later', 1);
    const ben = await dashboard.person({ subject: 'ben' }, { timezoneId: 'Asia/Tokyo' });
    const day = new Date(Date.now() + 3 * 86_400_000).toISOString().slice(0, 10);
    await openLive(ben.page, `/jobs/${id}`);
    await press(ben.page, 'Reschedule');
    await ben.page.getByLabel('Run at').fill(`${day}T12:30`);
    await confirm(ben.page, 'Reschedule the job');
    await press(ben.page, 'Priority');
    await ben.page.getByLabel('Urgent').check();
    await confirm(ben.page, 'Change the job');
    expect(await read(id)).toMatchObject({
      priority: 'urgent',
      run_at: expect.stringContaining(`${day}T03:30`) as unknown,
    });
    await ben.close();
  });

  test('a form that is saved unchanged changes nothing', async () => {
    const exact = { expires_in_seconds: 3600.5 };
    const [id] = await addJobs(agent, 'same', 1, { delay_seconds: 600, ...exact });
    const [dead] = await addDeadJobs(agent, 'noted', 1, 'Down');
    await agent.call('PATCH', `/v1/dead-jobs/${dead}`, { owner: 'ben', note: 'Asked the bank.\n' });
    const readHistories = () => Promise.all([id, dead].map((one) => read(`${one}/events`)));
    const before = await readHistories();
    for (const [job, open, save] of [
      [id, 'Reschedule', 'Reschedule the job'],
      [id, 'Priority', 'Change the job'],
      [dead, 'Assign', 'Save'],
    ] as const) {
      await openLive(page, `/jobs/${job}`);
      await press(page, open);
      await confirm(page, save);
    }
    expect(await readHistories()).toEqual(before);

    await openLive(page, `/new-job?from=${id}`);
    await press(page, 'Add job');
    await page.getByText('Job added.').waitFor();
    expect(
      await read((await listIds(agent, 'queue=same')).find((one) => one !== id)),
    ).toMatchObject(exact);
  });

  test('the command beside the form adds the same job', async () => {
    const payload = { name: "O'Neil $HOME `id`" };
    const [id] = await addJobs(agent, 'shell', 1, { payload, priority: 'high' });
    await openLive(page, `/new-job?from=${id}`);
    const token = await dashboard.deployment.token({ subject: 'shell', scopes: ['enqueue'] });
    await promisify(execFile)('sh', ['-c', await page.locator('pre').innerText()], {
      env: { PATH: process.env['PATH'], LEASEHOLD_TOKEN: token },
    });
    const [, copy] = await listIds(agent, 'queue=shell');
    expect(await read(copy)).toMatchObject({ payload, priority: 'high' });
  });

  test('a date in a filter is a day in the time zone of the person', async () => {
    const ben = await dashboard.person({}, { timezoneId: 'Asia/Tokyo' });
    await openLive(ben.page, '/jobs');
    await ben.page.getByLabel('Add a filter').pressSequentially('since:2026-03-02\n');
    await ben.page.waitForURL(/from=/);
    expect(ben.page.url()).toContain('from=2026-03-01T15');
    await ben.close();
  });

  test('a signal wakes a job', async () => {
    const [id] = await addJobs(agent, 'signals', 1);
    await (await agent.claim('signals')).wait('reply', 'signal', { signals: ['accepted'] });
    await openLive(page, `/jobs/${id}`);
    await press(page, 'Send signal');
    await page.getByRole('dialog').waitFor();
    expect(await axeFaults(page)).toEqual([]);
    await confirm(page, 'Send the signal');
    expect(await read(id)).toMatchObject({ waiting_for: null });
  });

  test('a payload can be copied, and stays hidden for other jobs once it is hidden', async () => {
    const payload = { card: { holder: 'Ada' } };
    const [first, second] = await addJobs(agent, 'private', 2, { payload });
    await page.context().grantPermissions(['clipboard-read', 'clipboard-write']);
    await openLive(page, `/jobs/${first}`);
    await page.getByText('Ada', { exact: true }).waitFor();
    await press(page, 'Copy payload');
    await page.getByText('Copied.').waitFor();
    expect(JSON.parse(await page.evaluate('navigator.clipboard.readText()'))).toEqual(payload);
    await press(page, 'Hide payload');
    await openLive(page, `/jobs/${second}`);
    await page.getByRole('button', { name: 'Show payload' }).waitFor();
    expect(await page.getByText('Ada', { exact: true }).count()).toBe(0);
  });
});
