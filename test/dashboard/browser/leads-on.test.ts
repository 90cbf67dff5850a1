/** Each state tells a person what she can do next, and reads well on a phone too. */
import type { Page } from 'playwright-core';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';

import { SCOPES } from '../../../shared/lib/names.ts';
import { advanceClock } from '../../support/clock.ts';
import { createAgent, type Agent } from './support/agent.ts';
import { withBrowser } from './support/chromium.ts';
import { createDashboardHarness, type DashboardHarness } from './support/dashboard-harness.ts';
import { addDeadJobs, addJobs, openLive, press } from './support/job-pages.ts';
import { appendEvent, failDelivery } from './support/outbox.ts';

const PHONE = { width: 390, height: 800 };
const see = (page: Page, text: string) => page.getByText(text).first().waitFor();
const link = (page: Page, name: string) => page.getByRole('link', { name }).first();

withBrowser('every state', () => {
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
  const putSchedule = (name: string, cron = '0 3 * * *') =>
    agent.call('PUT', `/v1/schedules/${name}`, {
      cron,
      time_zone: 'UTC',
      queue: 'q',
      type: 'export',
      payload: {},
    });
  async function addQuestion(queue: string): Promise<string> {
    await addJobs(agent, queue, 1);
    const held = await agent.claim(queue);
    await held.ask('How much?');
    return held.id;
  }

  test('after a sign-out that fails offline, she can still finish her task', async () => {
    const [id = ''] = await addJobs(agent, 'offline', 1);
    const page = await open('/queues/offline');
    await press(page, 'Take the next task');
    await see(page, 'Your task');
    await page.route(/release|sign-out/, (route) => route.abort());
    await press(page, 'Sign out');
    await see(page, 'Could not sign out.');
    await page.reload();
    await page.getByLabel('Result, or why it failed').fill('Done');
    await press(page, 'Complete');
    await see(page, 'The task is complete.');
    expect((await dashboard.worker.job(id)).result).toBe('Done');
  });

  test('a sign-out does not warn of a draft whose job has ended', async () => {
    const job = await addQuestion('ended');
    const page = await open(`/needs-a-person?job=${job}`);
    await page.getByLabel('Your answer').fill('Ten');
    await agent.call('POST', '/v1/jobs/cancel', { job });
    await press(page, 'Sign out');
    await page.getByRole('button', { name: 'Sign in' }).waitFor();
    expect(await page.context().cookies()).toEqual([]);
  });

  test('an internal job is not said to be taken by someone else', async () => {
    const id = await addQuestion('inside');
    await query(
      `update leasehold.queues set declared = '{"internal:secret": true}' where name = 'inside'`,
    );
    const page = await open(`/jobs/${id}`);
    await press(page, 'Take it');
    await see(page, 'This job is internal');
    expect(await page.getByText('Someone else').count()).toBe(0);
  });

  test('a person who may only read is told why she has no button', async () => {
    await addDeadJobs(agent, 'reader', 1, 'No paper');
    await putSchedule('read-only');
    const page = await open('/errors?queue=reader', ['read']);
    await see(page, 'To retry or cancel, you need the “operate” scope.');
    await openLive(page, '/schedules?edit=read-only');
    await see(page, 'To change this, you need the “operate” scope.');
    expect(await page.getByRole('button', { name: 'Save' }).count()).toBe(0);
  });

  test('a parent of a thousand children lists those that it waits for first', async () => {
    await addJobs(agent, 'parent', 1);
    const parent = await agent.claim('parent');
    await agent.call('PUT', '/v1/queues/children', { delivery: 'pull' });
    await parent.spawn('mails', 'children', 1000);
    await query(
      `select leasehold.cancel(id, 'sam') from (select id from leasehold.jobs where queue = 'children' order by id limit 997) j`,
    );
    const { children } = (await agent.call(
      'GET',
      `/v1/jobs/${parent.id}/children?step=mails&order=slowest`,
    )) as { children: { state: string }[] };
    expect(
      children
        .slice(0, 4)
        .map(({ state }) => state)
        .join(),
    ).toBe('open,open,open,cancelled');
    await parent.complete();
    await agent.call('POST', '/v1/jobs/cancel', { filter: { queue: 'children' } });
  });

  test('a held event leads to the event that blocks it', async () => {
    const event = { aggregate_type: 'order', aggregate_id: '1', type: 'placed' };
    const first = await failDelivery(dashboard, agent, event, { code: 'http_400', message: 'No' });
    const second = await appendEvent(agent, { ...event, type: 'paid' });
    const page = await open(`/outbox?event=${second}`);
    await link(page, 'An earlier event').click();
    expect(page.url()).toContain(first);
  });

  test('a schedule that was deleted is not saved', async () => {
    await putSchedule('gone');
    const page = await open('/schedules?edit=gone');
    await page.getByLabel('When').fill('0 4 * * *');
    await query(`select leasehold.delete_schedule('gone', 'sam')`);
    await press(page, 'Save');
    await see(page, 'This schedule has been deleted');
    expect(await page.getByText('gone saved.').count()).toBe(0);
    expect(await page.getByLabel('When').inputValue()).toBe('0 4 * * *');
  });

  test('a lost response to Create does not ask for another name', async () => {
    const page = await open('/schedules?new=1');
    await page.route('**/v1/schedules/once', async (route) => {
      if (route.request().method() !== 'PUT') return await route.continue();
      const headers = { ...(await route.request().allHeaders()), origin: dashboard.worker.url };
      await route.fetch({ headers });
      await route.abort();
    });
    await page.getByLabel('Name', { exact: true }).fill('once');
    await page.getByLabel('Job type').fill('export');
    await press(page, 'Create schedule');
    await see(page, 'The server cannot be reached.');
    await page.unroute('**/v1/schedules/once');
    await press(page, 'Create schedule');
    await see(page, 'once saved.');
    expect(await agent.call('GET', '/v1/schedules/once')).toMatchObject({ type: 'export' });
  });

  test('one request draws the week of all schedules', async () => {
    await putSchedule('a-daily', '0 5 * * *');
    await putSchedule('b-weekly', '0 5 * * MON');
    const page = await open('/boards');
    const requests: string[] = [];
    page.on('request', (request) => requests.push(request.url()));
    await link(page, 'Schedules').click();
    const countMarks = async (name: string) =>
      (await page.locator('.week li', { hasText: name }).locator('path').getAttribute('d'))?.match(
        /M/g,
      )?.length;
    await expect.poll(() => countMarks('a-daily'), { timeout: 10_000 }).toBe(7);
    await expect.poll(() => countMarks('b-weekly'), { timeout: 10_000 }).toBe(1);
    expect(requests.filter((url) => url.includes('schedule-runs'))).toHaveLength(1);
  });

  test('on a phone, a long question is no heading, and a long option leaves Send in view', async () => {
    await addJobs(agent, 'long', 1);
    const question = 'Shall I refund the order? '.repeat(50).trim();
    const choice = 'Refund the whole order, and send a voucher and an apology too';
    await (
      await agent.claim('long')
    ).wait('ask', 'question', { question, choices: [choice, 'No'] });
    const page = await open('/needs-a-person?queue=long');
    await page.setViewportSize(PHONE);
    await page.getByRole('radio', { name: choice }).check();
    expect(await page.locator('#question-title').innerText()).toBe('Please read');
    const send = await page.getByRole('button', { name: /^Send/ }).boundingBox();
    expect(Number(send?.x) + Number(send?.width)).toBeLessThanOrEqual(PHONE.width);
  });

  test('on a phone, the first screen of a queue leads to its settings', async () => {
    await addJobs(agent, 'settings', 1);
    const page = await open('/queues/settings');
    await page.setViewportSize(PHONE);
    await see(page, 'Not running');
    const shortcut = link(page, 'Limits and settings');
    expect((await shortcut.boundingBox())?.y).toBeLessThan(PHONE.height);
    await shortcut.click();
    const getTop = async () => (await page.locator('#settings-title').boundingBox())?.y;
    await expect.poll(getTop).toBeLessThan(PHONE.height);
  });

  test('Hide takes the payload off the card of a task without a title', async () => {
    const [id] = await addJobs(agent, 'private', 1, { payload: { iban: 'DE02120300' } });
    const page = await open('/queues/private');
    await see(page, 'DE02120300');
    await openLive(page, `/jobs/${id}`);
    await page.getByRole('button', { name: /^Hide/ }).click();
    await openLive(page, '/queues/private');
    await link(page, 'Show 1 ready').waitFor();
    expect(await page.locator('main').innerText()).not.toContain('DE02120300');
  });

  test('a short headline tops the problems, and a silent board leads to its job and advice', async () => {
    const [id = ''] = await addJobs(agent, 'silent', 1);
    await advanceClock(dashboard.deployment.database.pool, '3 min');
    const page = await open('');
    await see(page, 'need attention.');
    const headline = page.locator('.answer > p > strong');
    expect(await headline.innerText()).toMatch(/^\d+ of \d+ queues need attention\.$/);
    await page
      .getByRole('row', { name: 'silent' })
      .getByRole('link', { name: 'No worker' })
      .click();
    await see(page, 'Take a task from the board, or check that its agents are running');
    await link(page, 'Open the oldest job').click();
    expect(page.url()).toContain(id);
  });
});
