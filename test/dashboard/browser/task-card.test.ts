/** What a person reads and writes on a task board, and what happens to their task when they leave. */
import type { Locator, Page } from 'playwright-core';
import { afterAll, beforeAll, beforeEach, expect, onTestFinished, test } from 'vitest';

import type { Claim } from '../../../shared/api/claims.ts';
import type { JobHistory } from '../../../shared/api/history.ts';
import type { JobSummary } from '../../../shared/jobs/schemas.ts';
import { advanceClock } from '../../support/clock.ts';
import { createAgent, type Agent } from './support/agent.ts';
import { withBrowser } from './support/chromium.ts';
import {
  createServiceHarness,
  signIn,
  signOut,
  type ServiceHarness,
} from './support/dashboard-harness.ts';
import { failDelivery } from './support/outbox.ts';
import { faultsOf } from './support/windows.ts';

const TAKE = 'Take the next task';
const HOSTILE = '<img src=x onerror=alert(1)>';
const SCOPES = ['read', 'work', 'human', 'enqueue', 'operate'] as const;

const button = (page: Page, name: string) => page.getByRole('button', { name, exact: true });
const region = (page: Page, name: string) => page.getByRole('region', { name });
const field = (page: Page) => page.getByLabel('Result, or why it failed');
const isFocused = (locator: Locator) => locator.evaluate((one) => one === document.activeElement);
const readStorage = (page: Page) =>
  page.evaluate(() => JSON.stringify([sessionStorage, localStorage]));

withBrowser('a person’s task', () => {
  let dashboard: ServiceHarness;
  let agent: Agent;
  let queue: string;
  let queues = 0;
  beforeAll(async () => {
    dashboard = await createServiceHarness();
    agent = await createAgent(dashboard, 'agent-1');
  });
  afterAll(() => dashboard.close());
  beforeEach(async () => {
    queue = `tasks-${++queues}`;
    const settings = { delivery: 'pull', on_exhausted: 'escalate', backoff_initial_ms: 0 };
    await agent.call('PUT', `/v1/queues/${queue}`, settings);
  });

  const read = (id: string) => dashboard.worker.job(id);
  const tokenOf = (subject: string) =>
    dashboard.deployment.token({ subject, scopes: SCOPES, queues: [queue] });

  async function add(payload: object = { title: 'Broken teapot' }): Promise<string> {
    const job = { queue, type: 'review', payload };
    return ((await agent.call('POST', '/v1/jobs', job)) as { id: string }).id;
  }

  async function open(): Promise<Page> {
    const { page, close } = await dashboard.person({
      subject: 'maria',
      scopes: SCOPES,
      queues: [queue],
    });
    onTestFinished(close);
    await page.goto(`/dashboard/queues/${queue}`);
    return page;
  }

  /** Adds a task, which maria takes in this tab and begins to answer. */
  async function begin(page: Page): Promise<string> {
    const id = await add();
    await page.goto(`/dashboard/queues/${queue}`);
    await button(page, TAKE).click();
    await field(page).fill('Half done');
    return id;
  }

  async function listEvents(id: string): Promise<string[]> {
    const { events } = (await agent.call('GET', `/v1/jobs/${id}/events`)) as JobHistory;
    return events
      .filter(({ type }) => type !== 'heartbeat')
      .map(({ type, actor }) => `${type} ${actor}`);
  }

  test('the card has the title and everything that others did and said, as text, and a later decision shows the notes too', async () => {
    const id = await add({
      subject: `Teapot ${HOSTILE}`,
      text: 'It arrived in pieces.\nPlease refund both cards.',
    });
    await (await agent.claim(queue)).fail('declined', `I refunded card 1.\n${HOSTILE}`);
    await (await agent.claim(queue)).progress('Calling the bank');
    await advanceClock(dashboard.deployment.database.pool, 121_000);
    await (await agent.claim(queue)).ask('May I refund card 2?');
    const page = await open();
    await page.goto('/dashboard/needs-a-person');
    await page.getByLabel('Your answer', { exact: true }).fill('Yes, up to 20 euros.');
    await button(page, 'Send the answer').click();
    await page.getByText('No job needs a person').waitFor();
    await page.goto(`/dashboard/queues/${queue}`);
    await button(page, TAKE).click();
    await field(page).fill('I have no access to the bank.');
    await button(page, 'Release').click();
    await button(page, TAKE).click();

    await page.getByRole('heading', { name: `Your task: Teapot ${HOSTILE}` }).waitFor();
    const readNotes = async (title: string) =>
      (await region(page, title).innerText()).replaceAll(/ · .*/g, '').split(/\n+/).slice(1);
    const notes = [
      'agent-1 asked',
      'May I refund card 2?',
      'maria answered',
      'Yes, up to 20 euros.',
      'maria gave it back',
      'I have no access to the bank.',
    ];
    expect(await readNotes('What happened before')).toEqual([
      'agent-1 could not finish it',
      'I refunded card 1.',
      HOSTILE,
      'agent-1 stopped responding or ran out of time',
      'Calling the bank',
      ...notes,
    ]);
    expect(await page.getByText('Yes, up to 20 euros.').count()).toBe(1);
    expect(await page.locator('main img').count()).toBe(0);
    expect(await region(page, 'Your task').innerText()).toMatch(/card 1\..*arrived in pieces/s);
    expect(await faultsOf(page)).toEqual([]);

    await button(page, 'Release').click();
    await button(page, TAKE).waitFor();
    await (await agent.claim(queue)).ask('And the postage?');
    await page.goto(`/dashboard/needs-a-person?job=${id}`);
    expect(await readNotes('Earlier questions and notes')).toEqual(notes);
    expect(await page.getByText('Yes, up to 20 euros.').count()).toBe(1);
    expect(await faultsOf(page)).toEqual([]);
  });

  test('the card says when its history is cut short', async () => {
    const id = await add();
    for (let at = 0; at < 11; at++) {
      const { fencingToken: fencing_token } = await agent.claim(queue);
      await agent.call('POST', `/v1/leases/${id}/release`, { fencing_token, reason: `No ${at}` });
    }
    const page = await open();
    await button(page, TAKE).click();
    await page.getByText('Older entries were left out').waitFor();
    expect(await region(page, 'What happened before').getByRole('listitem').count()).toBe(10);
  });

  test.for([
    ['Release', 1000],
    ['Fail', 2000],
  ] as const)('%s passes on %i characters whole, and refuses one more', async ([verb, max]) => {
    const page = await open();
    await begin(page);
    await field(page).fill('茶'.repeat(max + 1));
    await button(page, verb).click();
    await page.getByText(`at most ${max.toLocaleString('en')} characters`).waitFor();
    await field(page).fill('茶'.repeat(max));
    await button(page, verb).click();
    await button(page, TAKE).waitFor();
    const { jobs } = (await agent.call('POST', `/v1/queues/${queue}/claims`, {})) as Claim;
    expect(jobs[0]?.history.entries).toMatchObject([{ by: 'maria', text: '茶'.repeat(max) }]);
  });

  test('a long task can be read to its end on the card, on the job’s page, and where a person decides', async () => {
    const text = `${'Dear shop, '.repeat(500)}\nDo not refund.`;
    const id = await add({ text, log: `${'line\n'.repeat(10_000)}The end.` });
    const page = await open();
    const readAll = async (title: string) => {
      const payload = region(page, title);
      expect(await payload.innerText()).toContain(text);
      expect(await payload.innerText()).not.toContain('The end.');
      await button(page, 'Show all 50,008 characters').press('Enter');
      await payload.getByText('The end.').waitFor();
      expect(await isFocused(button(page, 'Show less'))).toBe(true);
    };
    await button(page, TAKE).click();
    await readAll('Details');
    await button(page, 'Release').click();
    await button(page, TAKE).waitFor();
    await (await agent.claim(queue)).ask('Refund?');
    for (const path of [`jobs/${id}`, 'needs-a-person']) {
      await page.goto(`/dashboard/${path}`);
      await readAll('Payload');
    }
  });

  test('the card hides its details from someone who has hidden payloads', async () => {
    const id = await add();
    const page = await open();
    await page.goto(`/dashboard/jobs/${id}`);
    await button(page, 'Hide payload').click();
    await page.goto(`/dashboard/queues/${queue}`);
    await button(page, TAKE).click();
    await field(page).waitFor();
    expect(await region(page, 'Your task').innerText()).toMatch(/Details\s.*Hidden for all jobs/s);
  });

  test('on a phone, a person adds a task with a title and a text, or switches to JSON', async () => {
    const page = await open();
    const addTask = async (title: string) => {
      await page.setViewportSize({ width: 390, height: 844 });
      await page.getByRole('link', { name: 'Add a task' }).click();
      await page.getByLabel('Title').fill(title);
      await page.getByLabel('Text').fill('Say "sorry".\nThen refund.');
    };
    // The page takes an id's time from a clock that only ticks now and then, so two quick tasks can be listed in either order.
    const seen = new Set<string>();
    const readLatest = async () => {
      const { jobs } = (await agent.call('GET', `/v1/jobs?queue=${queue}`)) as {
        jobs: JobSummary[];
      };
      const added = jobs.map(({ id }) => id).filter((id) => !seen.has(id));
      expect(added).toHaveLength(1);
      const [id = ''] = added;
      seen.add(id);
      return await read(id);
    };
    const text = 'Say "sorry".\nThen refund.';
    await addTask('');
    await button(page, 'Add task').click();
    await page.getByText('This field is required.').waitFor();
    expect(await faultsOf(page)).toEqual([]);
    await page.getByLabel('Type of task').fill('review');
    await page.getByLabel('Title').fill('Wrong tea');
    await page.keyboard.press('Enter');
    await button(page, TAKE).waitFor();
    expect(await readLatest()).toMatchObject({
      type: 'review',
      payload: { title: 'Wrong tea', text },
    });

    await addTask('Cold tea');
    // The board now has a type of its own, so the form doesn't invent one.
    expect(await page.getByLabel('Type of task').inputValue()).toBe('');
    await page.getByLabel('Type of task').fill('review');
    await button(page, 'Edit as JSON').click();
    await page.getByLabel('Payload', { exact: true }).and(page.locator(':focus')).waitFor();
    await button(page, 'Add job').click();
    await region(page, 'Timeline').waitFor();
    expect(await readLatest()).toMatchObject({
      type: 'review',
      payload: { title: 'Cold tea', text },
    });
  });

  test('other pages say that you hold a task or have lost it, and lead back to it', async () => {
    const page = await open();
    const id = await begin(page);
    const reminder = region(page, 'Tasks that you took');
    expect(await reminder.count()).toBe(0);
    await page.getByRole('link', { name: 'Schedules' }).first().click();
    await reminder.getByText('You are working on a task.').waitFor();
    expect(await faultsOf(page)).toEqual([]);
    const maria = await createAgent(dashboard, 'maria');
    await maria.call('POST', `/v1/leases/${id}/release`, { fencing_token: '1' });
    await reminder.getByText('You no longer hold this task.').waitFor();
    expect(await faultsOf(page)).toEqual([]);
    await reminder.getByRole('link', { name: 'Back to “Broken teapot”' }).press('Enter');
    expect(await field(page).inputValue()).toBe('Half done');
  });

  test('signing out releases the tasks of all tabs, and leaves no payload or draft in them', async () => {
    const page = await open();
    const escalated = await add();
    await (await agent.claim(queue)).ask('Refund?');
    await page.goto('/dashboard/needs-a-person');
    await button(page, 'Take it').click();
    await button(page, 'Keep longer').waitFor();
    const [other, away] = [await page.context().newPage(), await page.context().newPage()];
    const id = await begin(page);
    for (const tab of [other, away]) {
      await tab.goto(`/dashboard/queues/${queue}`);
      await field(tab).waitFor();
    }
    // This tab runs none of our code during the sign-out, like one that the browser has frozen.
    await away.goto('/dashboard/sign-in');
    await signOut(page);
    await button(other, 'Sign in').waitFor();
    for (const one of [id, escalated])
      expect((await listEvents(one)).at(-1)).toBe('released maria');
    await signIn(away, await tokenOf('maria'));
    await button(away, 'Sign out').waitFor();
    for (const tab of [page, other, away])
      expect(await readStorage(tab)).not.toMatch(/teapot|Half done/);
  });

  test.for(['fails', 'hangs'])('a release that %s does not block signing out', async (fault) => {
    const page = await open();
    const id = await begin(page);
    await page.route('**/release', (route) => (fault === 'fails' ? route.abort() : undefined));
    await Promise.all([page.waitForRequest('**/release'), signOut(page)]);
    await page.getByText('may not have been released').waitFor();
    expect(await page.context().cookies()).toEqual([]);
    expect(await readStorage(page)).not.toMatch(/teapot|Half done|maria/);
    expect((await read(id)).state).toBe('running');
  });

  test('when Bob signs in elsewhere, maria’s tab becomes his, without her task', async () => {
    const page = await open();
    await begin(page);
    await signIn(await page.context().newPage(), await tokenOf('bob'));
    await page.locator('.who').getByText('bob').waitFor();
    await button(page, TAKE).waitFor();
    expect(await readStorage(page)).not.toMatch(/teapot|Half done/);
  });

  test('if the cookie becomes Bob’s unnoticed, what maria typed is not sent in his name', async () => {
    const id = await add();
    await (await agent.claim(queue)).ask('Refund?');
    const page = await open();
    await page.goto('/dashboard/needs-a-person');
    await page.getByLabel('Your answer', { exact: true }).fill('Yes, says maria.');
    const bob = await dashboard.person({ subject: 'bob' });
    onTestFinished(bob.close);
    await page.context().addCookies(await bob.context.cookies());
    await button(page, 'Send the answer').click();
    await page.locator('.who').getByText('bob').waitFor();
    expect((await listEvents(id)).at(-1)).toBe('escalated agent-1');
  });

  test('the sign-in page suggests a token that can take a task', async () => {
    const { page, close } = await dashboard.stranger();
    onTestFinished(close);
    await page.goto('/dashboard/sign-in');
    expect(await page.locator('pre').innerText()).toMatch(/--scope \S*\bwork\b/);
  });

  test('the actions for a selection are a few keys away, in the outbox and in the job list', async () => {
    for (let at = 0; at < 5; at++) {
      await add();
      const event = { aggregate_type: 'order', aggregate_id: `${at}`, type: 'order.paid' };
      await failDelivery(dashboard, agent, event, { code: 'rejected', message: 'No.' });
    }
    const { page, close } = await dashboard.person();
    onTestFinished(close);
    const focused = page.locator('.bulk :focus');
    for (const name of ['Select all rows', 'Select order.paid of order 1']) {
      await page.goto('/dashboard/outbox');
      await page.getByRole('checkbox', { name }).press('Space');
      await region(page, 'Selected events').waitFor();
      await page.keyboard.press('Tab');
      expect(await faultsOf(page)).toEqual([]);
      await page.keyboard.press('Enter');
      expect(await focused.count()).toBe(1);
    }
    await page.goto(`/dashboard/jobs?queue=${queue}`);
    await page.getByRole('checkbox', { name: 'Select all rows' }).press('Space');
    await region(page, 'Selected jobs').waitFor();
    for (const key of ['Tab', 'Tab']) await page.keyboard.press(key);
    expect(await focused.count()).toBe(1);
  });
});
