import type { Page } from 'playwright-core';
import { afterAll, afterEach, beforeAll, beforeEach, expect, test } from 'vitest';
import { createAgent, type Agent } from './support/agent.ts';
import { axeFaults } from './support/axe.ts';
import { createDashboardHarness, type DashboardHarness } from './support/dashboard-harness.ts';
import { withBrowser } from './support/chromium.ts';
import { addDeadJobs, addJobs, confirm, listIds, openLive, press } from './support/job-pages.ts';

withBrowser('an operator in a hurry, on a busy dashboard', () => {
  let dashboard: DashboardHarness;
  let agent: Agent;
  let page: Page;
  beforeAll(async () => {
    dashboard = await createDashboardHarness();
    agent = await createAgent(dashboard, 'agent-7');
  });
  beforeEach(async () => {
    ({ page } = await dashboard.person({ subject: 'anna' }));
  });
  afterEach(() => page.context().close());
  afterAll(() => dashboard.close());

  async function askTwice(queue: string): Promise<void> {
    await addJobs(agent, queue, 2);
    for (const name of ['Ada', 'Bob']) await (await agent.claim(queue)).ask(`Refund ${name}?`);
    await openLive(page, `/needs-a-person?queue=${queue}`);
  }

  function requestsTo(path: string): string[] {
    const urls: string[] = [];
    page.on('request', (request) => request.url().includes(path) && urls.push(request.url()));
    return urls;
  }

  test('a double click takes one job', async () => {
    await askTwice('twice');
    const claims = requestsTo('/v1/claims');
    await page.getByRole('button', { name: 'Take the oldest' }).dblclick();
    await page.getByText('Yours for').waitFor();
    expect(claims).toHaveLength(1);
  });

  test('when a colleague answers first, the next question does not take its place', async () => {
    await askTwice('swap');
    await page.getByRole('heading', { name: 'Refund Ada?' }).waitFor();
    const ben = await dashboard.person({ subject: 'ben' });
    await openLive(ben.page, '/needs-a-person?queue=swap');
    await ben.page.getByLabel('Your answer', { exact: true }).fill('Yes');
    await press(ben.page, 'Send the answer');
    await ben.page.getByRole('heading', { name: 'Refund Bob?' }).waitFor();
    await ben.close();
    await page.getByText('1 job, longest wait first').waitFor();
    expect(await page.getByLabel('Your answer', { exact: true }).count()).toBe(0);
    await page.getByRole('link', { name: 'Open the next one' }).click();
    await page.getByRole('heading', { name: 'Refund Bob?' }).waitFor();
  });

  test('a link opens its question, also beyond the first page', async () => {
    await addJobs(agent, 'many', 51);
    for (let n = 1; n <= 51; n += 1) await (await agent.claim('many')).ask(`Refund ${n}?`);
    const { jobs } = (await agent.call('GET', '/v1/escalations?queue=many&limit=51')) as {
      jobs: { id: string }[];
    };
    await openLive(page, `/needs-a-person?queue=many&job=${jobs.at(-1)?.id}`);
    expect(await page.getByRole('heading', { name: /^Refund/ }).textContent()).toBe('Refund 51?');
  });

  test('Back closes a dialog', async () => {
    await addJobs(agent, 'back', 1);
    await openLive(page, '/jobs?queue=back');
    await page.getByRole('link', { name: 'payment.refund' }).click();
    await press(page, 'Cancel');
    await page.goBack();
    await page.getByRole('grid').waitFor();
    expect(await page.getByRole('dialog').count()).toBe(0);
  });

  test('a search for "res" does not resume a queue without asking', async () => {
    await addJobs(agent, 'held', 1, { type: 'image.resize' });
    await agent.call('POST', '/v1/queues/held/pause');
    await page.getByRole('button', { name: 'Resume held' }).waitFor();
    await page.keyboard.type('/res\n');
    await page.getByRole('dialog', { name: 'Resume held?' }).waitFor();
    expect(await agent.call('GET', '/v1/queues/held')).not.toMatchObject({ paused: null });
    await confirm(page, 'Resume held');
    expect(await agent.call('GET', '/v1/queues/held')).toMatchObject({ paused: null });
  });

  test('the search box retries the dead jobs of one queue', async () => {
    for (const message of ['Denied', 'Timed out']) await addDeadJobs(agent, 'cards', 1, message);
    const others = await addDeadJobs(agent, 'banks', 1, 'Denied');
    await openLive(page, '/history');
    await page.keyboard.type('/retry cards');
    await page.getByRole('option', { name: 'Retry the dead jobs in cards' }).click();
    await page.getByLabel('What changed?').fill('New key');
    await confirm(page, 'Retry 2 jobs');
    expect(await listIds(agent, 'state=dead')).toEqual(others);
  });

  test('a form keeps its input when an answer breaks off', async () => {
    await addJobs(agent, 'broken', 1);
    await openLive(page, '/queues/broken');
    await page.getByLabel('Jobs at once').fill('12');
    await page.route('**/v1/queues/broken', (route) => route.fulfill({ body: '{"name":' }));
    await agent.call('PUT', '/v1/queues/broken', { max_attempts: 7 });
    await page.getByText('The server cannot be reached').waitFor();
    await page.unrouteAll();
    await press(page, 'Try again');
    await page.getByRole('alert').waitFor({ state: 'detached' });
    expect(await page.getByLabel('Attempts', { exact: true }).inputValue()).toBe('7');
    expect(await page.getByLabel('Jobs at once').inputValue()).toBe('12');
  });

  /** Finishes a job, and returns when the Queue page has heard of it. */
  async function finishOne(queue: string): Promise<void> {
    await (await agent.claim(queue)).complete();
    await agent.call('POST', `/v1/queues/${queue}/pause`);
    await page.getByRole('button', { name: `Resume ${queue}` }).waitFor();
  }

  test('new events do not restart a slow request', async () => {
    await addJobs(agent, 'slow', 1);
    await openLive(page, '');
    await page.route('**/v1/stats?*queue=slow*', () => undefined);
    const requests = requestsTo('/v1/stats?range=1h&queue=slow');
    await page.getByRole('table').getByRole('link', { name: 'slow', exact: true }).click();
    await page.getByLabel('Jobs at once').waitFor();
    await finishOne('slow');
    expect(requests).toHaveLength(1);
  });

  test('a hidden tab loads no charts until it is shown again', async () => {
    await addJobs(agent, 'hidden', 1);
    // Without a range, the page chooses another one when the overview arrives, and loads the charts again.
    await openLive(page, '/queues/hidden?range=1h');
    await page.getByText('No job started').waitFor();
    await page.evaluate(
      'Object.defineProperty(document, "hidden", { value: true, configurable: true }), 0',
    );
    const requests = requestsTo('/v1/stats');
    await finishOne('hidden');
    expect(requests).toEqual([]);
    await page.evaluate('delete document.hidden');
    await page.getByRole('slider').waitFor();
  });

  test('an error that was only retried is announced when its first job dies', async () => {
    await addJobs(agent, 'worse', 1, { max_errors: 2 });
    await agent.call('PUT', '/v1/queues/worse', { backoff_initial_ms: 0 });
    await (await agent.claim('worse')).fail('auth', 'No');
    await openLive(page, '/errors?queue=worse');
    await page.getByText('Recovery unknown').waitFor();
    await (await agent.claim('worse')).fail('auth', 'No');
    await press(page, '1 new error');
    expect(await page.getByRole('region', { name: 'Need a decision' }).innerText()).toContain(
      'auth',
    );
  });

  test('selected jobs run later, get a priority and run now', async () => {
    await addJobs(agent, 'bulk', 6);
    await openLive(page, '/jobs?queue=bulk');
    const start = async (name: string): Promise<void> => {
      await page.getByLabel('Select all rows').check();
      await press(page, name);
    };
    await start('Run later');
    await page.getByRole('dialog').waitFor();
    expect(await axeFaults(page)).toEqual([]);
    await confirm(page, 'Reschedule 6 jobs');
    await page.getByRole('grid').getByText('Scheduled').nth(5).waitFor();
    await start('Priority');
    await page.getByLabel('Urgent').check();
    expect(await axeFaults(page)).toEqual([]);
    await confirm(page, 'Change 6 jobs');
    await start('Run now');
    await confirm(page, 'Run 6 jobs now');
    expect(await agent.call('GET', '/v1/jobs?queue=bulk&state=queued')).toMatchObject({
      jobs: Array.from({ length: 6 }, () => ({ priority: 'urgent' })),
    });
  });

  test('the search in Jobs reads past empty pages', async () => {
    const [older, newer] = await addJobs(agent, 'deep', 2, { tags: ['needle'] });
    await page.route(
      ({ pathname, searchParams }) => pathname.endsWith('/v1/jobs') && !searchParams.has('cursor'),
      (route) =>
        route.fulfill({ json: { jobs: [], next_cursor: newer, searched_back_to: new Date() } }),
    );
    await openLive(page, '/jobs?search=needle');
    expect(await page.getByRole('rowheader').innerText()).toContain(older?.slice(-8));
  });

  test('a blocked key leads to the dead job, whose link can be copied', async () => {
    const [first] = await addJobs(agent, 'keys', 3, { ordering_key: 'cus_1' });
    await (await agent.claim('keys')).fail('auth', 'No');
    await page.context().grantPermissions(['clipboard-read', 'clipboard-write']);
    await openLive(page, '/queues/keys');
    await page.getByText('2 jobs behind a dead job').waitFor();
    await page.getByRole('link', { name: 'Open that job' }).click();
    await press(page, 'Copy link');
    await page.getByText('Copied.').waitFor();
    expect(await page.evaluate('navigator.clipboard.readText()')).toBe(
      `${dashboard.worker.url}/dashboard/jobs/${first}`,
    );
  });

  test('Jobs shows a question, and the job that asked it is not retrying', async () => {
    await addJobs(agent, 'asks', 1, { max_errors: 2 });
    await agent.call('PUT', '/v1/queues/asks', { backoff_initial_ms: 0 });
    await (await agent.claim('asks')).fail('timeout', 'No');
    await (
      await agent.claim('asks')
    ).wait('approve', 'question', { question: 'Refund it?' }, 3_600_000);
    await openLive(page, '/jobs?queue=asks');
    const rows = await page.getByRole('grid').innerText();
    expect(rows).not.toMatch(/Retrying|timeout/);
    expect(rows).toContain('Refund it?');
  });
});

// This has its own dashboard, because the queues of other tests come into view as their jobs get older.
withBrowser('an operator who points at the overview', () => {
  let dashboard: DashboardHarness;
  beforeAll(async () => void (dashboard = await createDashboardHarness()));
  afterAll(() => dashboard.close());

  test('the rows of the overview hold still under the pointer', async () => {
    const agent = await createAgent(dashboard, 'agent-7');
    const { page } = await dashboard.person({ subject: 'anna' });
    await addDeadJobs(agent, 'bad', 1, 'Denied');
    await addJobs(agent, 'worst', 1);
    await openLive(page, '');
    const names = page.getByRole('rowheader');
    await names.first().hover();
    const before = await names.allInnerTexts();
    expect(before[0]).toBe('bad');
    await addDeadJobs(agent, 'worst', 3, 'Denied');
    await page.getByRole('link', { name: '3 dead jobs' }).waitFor();
    expect(await names.allInnerTexts()).toEqual(before);
    await page.mouse.move(0, 0);
    await names.first().getByText('worst').waitFor();
  });
});
