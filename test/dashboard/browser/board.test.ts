/** People take ordinary jobs on a pull queue's page, beside agents. */
import type { Page } from 'playwright-core';
import { afterAll, beforeAll, beforeEach, expect, onTestFinished, test } from 'vitest';

import type { Claim } from '../../../shared/api/claims.ts';
import type { JobHistory } from '../../../shared/api/history.ts';
import { Agent as McpAgent } from '../../api/mcp/support/agent.ts';
import { connectAgent } from '../../api/mcp/support/connect-agent.ts';
import { advanceClock } from '../../support/clock.ts';
import { createAgent, type Agent } from './support/agent.ts';
import { withBrowser } from './support/chromium.ts';
import { createServiceHarness, signOut, type ServiceHarness } from './support/dashboard-harness.ts';
import type { TokenOf } from './support/shop.ts';
import { faultsOf } from './support/windows.ts';

const TAKE = 'Take the next task';
const LOST = 'You no longer hold this task.';

const button = (page: Page, name: string) => page.getByRole('button', { name, exact: true });
const region = (page: Page, name: string) => page.getByRole('region', { name });
const field = (page: Page) => page.getByLabel('Result, or why it failed');

withBrowser('the task board', () => {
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
  const passMinutes = (minutes: number) =>
    advanceClock(dashboard.deployment.database.pool, minutes * 60_000);

  async function add(name = 'task-0'): Promise<string> {
    const job = { queue, type: 'review', payload: { name } };
    return ((await agent.call('POST', '/v1/jobs', job)) as { id: string }).id;
  }

  async function open(
    subject: string,
    scopes: TokenOf['scopes'] = ['read', 'work'],
  ): Promise<Page> {
    const { page, close } = await dashboard.person({ subject, scopes, queues: [queue] });
    onTestFinished(close);
    await page.clock.install();
    await page.goto(`/dashboard/queues/${queue}`);
    return page;
  }

  /** Lets the next such request reach the server, and drops its response. */
  async function loseResponse(page: Page, path: string, times = 1): Promise<void> {
    await page.route(
      path,
      async (route) => {
        const { url } = dashboard.worker;
        const response = await route.fetch({
          headers: { ...(await route.request().allHeaders()), origin: url },
        });
        expect(response.status()).toBe(200);
        await route.abort();
      },
      { times },
    );
  }

  /** Adds a job, which anna takes and begins to answer. */
  async function begin() {
    const id = await add();
    const page = await open('anna');
    await button(page, TAKE).click();
    await field(page).fill('Half done');
    return { id, page };
  }

  test(
    'S2.1 two people and three agents race for 50 tasks, and each is completed once, by the one whom the history names',
    { timeout: 120_000 },
    async () => {
      const ids: string[] = [];
      for (let at = 0; at < 50; at++) ids.push(await add(`task-${at}`));
      const token = await dashboard.deployment.token({
        subject: 'agent-mcp',
        scopes: ['work'],
        queues: [queue],
      });
      const mcp = await connectAgent(`${dashboard.api}/mcp`, token);
      onTestFinished(() => mcp.close());
      const [anna, ben] = [await open('anna'), await open('ben')];
      const racers = Object.entries({
        anna: () => takeInBrowser(anna),
        ben: () => takeInBrowser(ben),
        'agent-1': takeOverHttp.bind(null, agent, queue),
        'agent-2': takeOverHttp.bind(null, await createAgent(dashboard, 'agent-2'), queue),
        'agent-mcp': () => takeOverMcp(mcp),
      });
      // Agents would finish everything before a person has clicked twice. So in each round, we hold back the people's claims until
      // both have arrived, and then let all five claim at once.
      let gate = Promise.withResolvers<void>();
      let clicks = 0;
      for (const page of [anna, ben])
        await page.route('**/claims', async (route) => {
          if (++clicks % 2 === 0) gate.resolve();
          await gate.promise;
          await route.continue();
        });
      const doneBy = new Map<string, string>();
      for (let round = 0; round < 10; round++) {
        gate = Promise.withResolvers();
        const { promise } = gate;
        await Promise.all(
          racers.map(async ([name, take]) => {
            if (name.startsWith('agent')) await promise;
            const { shown, complete } = await take();
            doneBy.set(/task-\d+/.exec(shown)?.[0] ?? '', name);
            await complete(name);
          }),
        );
      }
      for (const [at, id] of ids.entries()) {
        const name = doneBy.get(`task-${at}`);
        const { events } = (await agent.call('GET', `/v1/jobs/${id}/events`)) as JobHistory;
        expect(
          events
            .filter(({ type }) => type !== 'heartbeat')
            .map(({ type, actor }) => `${type} ${actor}`),
        ).toEqual(['created agent-1', `claimed ${name}`, `completed ${name}`]);
        expect(await read(id)).toMatchObject({ state: 'succeeded', result: name });
      }
      await button(anna, TAKE).click();
      await anna.getByText('No task is ready to take').waitFor();
    },
  );

  test('a release costs no attempt, a failure needs a reason, and the next holder sees it', async () => {
    const { id, page } = await begin();
    await button(page, 'Release').click();
    await button(page, TAKE).and(page.locator(':focus')).press('Enter');
    await button(page, 'Fail').click();
    await page.getByText('Say why it failed').waitFor();
    await field(page).fill('The scan is blank');
    await button(page, 'Fail').click();
    await button(page, TAKE).click();
    expect(await region(page, 'What happened before').innerText()).toMatch(
      /anna gave it back.*\s+Half done\s+anna could not finish it.*\s+The scan is blank$/,
    );
    await field(page).fill('{"ok": true}');
    await page.getByLabel('Send it as JSON').check();
    await button(page, 'Complete').click();
    await button(page, TAKE).waitFor();
    expect(await read(id)).toMatchObject({ attempt: 2, result: { ok: true } });
  });

  test('the lease and the text survive a reload, and signing out removes them from the tab', async () => {
    const { id, page } = await begin();
    await Promise.all([page.waitForResponse('**/heartbeat'), page.reload()]);
    expect(await field(page).inputValue()).toBe('Half done');
    expect((await read(id)).lease).toMatchObject({ owner: 'anna', fencing_token: '1' });
    await signOut(page);
    expect(await page.evaluate(() => JSON.stringify(localStorage))).not.toMatch(/task-0|Half done/);
  });

  test('S1.5 a hidden tab on another page keeps its lease with one timer a minute, until the timeout of the queue', async () => {
    await agent.call('PUT', `/v1/queues/${queue}`, { timeout_seconds: 1200 });
    const { id, page } = await begin();
    expect(await page.getByRole('timer').innerText()).toMatch(/^Times out in (19|20) min$/);
    await page.getByRole('link', { name: 'Schedules' }).first().click();
    // Playwright keeps every tab visible, so we pretend. `fastForward` runs each due timer only once, as a hidden tab does.
    await setHidden(page, true);
    const passHidden = async (minutes: number) => {
      await passMinutes(minutes);
      await Promise.all([
        page.waitForResponse('**/heartbeat'),
        page.clock.fastForward(minutes * 60_000),
      ]);
    };
    for (let minute = 0; minute < 16; minute++) await passHidden(1);
    expect((await read(id)).lease).toMatchObject({ owner: 'anna', fencing_token: '1' });
    await passHidden(4);
    await setHidden(page, false);
    await page.goBack();
    await page.getByText(LOST).waitFor();
    expect(await field(page).inputValue()).toBe('Half done');
  });

  test('S2.2 the task of a closed tab returns to the agents, and a late report changes nothing', async () => {
    const { id, page } = await begin();
    await page.close();
    await expect(agent.claim(queue)).rejects.toThrow('no job to claim');
    await passMinutes(5);
    const held = await agent.claim(queue, 600);
    // Anna opens a new tab, and presses Complete before a heartbeat can warn her.
    const again = await page.context().newPage();
    await again.route('**/heartbeat', () => undefined);
    await again.goto(`/dashboard/queues/${queue}`);
    await button(again, 'Complete').click();
    await again.getByText(LOST).waitFor();
    expect(await field(again).inputValue()).toBe('Half done');
    expect(await read(id)).toMatchObject({ lease: { owner: 'agent-1' }, result: null });
    expect(await faultsOf(again, 'board-lost')).toEqual([]);
    await held.complete('by the agent');
    expect(await read(id)).toMatchObject({ finished_by: 'agent-1', result: 'by the agent' });
    await button(again, 'Dismiss').click();
    await button(again, TAKE).waitFor();
  });

  test('a task follows its holder to a new tab, two tabs report it once, and nobody else gets it', async () => {
    const { id, page } = await begin();
    const context = page.context();
    await page.close();
    const tabs = [await context.newPage(), await context.newPage()] as const;
    for (const tab of tabs) {
      await tab.goto(`/dashboard/queues/${queue}`);
      expect(await field(tab).inputValue()).toBe('Half done');
    }
    const ben = await open('ben');
    await button(ben, TAKE).waitFor();
    await field(tabs[0]).fill(' ');
    await button(tabs[0], 'Complete').click();
    await tabs[0].getByText('Enter the result first').waitFor();
    await field(tabs[0]).fill('[done] Replied');
    await expect.poll(() => field(tabs[1]).inputValue()).toBe('[done] Replied');

    // The second tab tries another report while the first one's is on its way.
    const gate = Promise.withResolvers<void>();
    await context.route('**/v1/leases/*/{complete,fail}', (route) =>
      gate.promise.then(() => route.continue()),
    );
    await button(tabs[0], 'Complete').click();
    await expect.poll(() => field(tabs[1]).isEditable()).toBe(false);
    await button(tabs[1], 'Fail').click();
    gate.resolve();
    for (const tab of tabs) await button(tab, TAKE).waitFor();
    const { events } = (await agent.call('GET', `/v1/jobs/${id}/events`)) as JobHistory;
    expect(events.map(({ type }) => type).filter((type) => type !== 'heartbeat')).toEqual([
      'created',
      'claimed',
      'completed',
    ]);
    expect((await read(id)).result).toBe('[done] Replied');
  });

  test('a claim whose response was lost takes no second job, even after a reload, and a failed heartbeat loses nothing', async () => {
    await add();
    const second = await add('task-1');
    const page = await open('anna');
    await loseResponse(page, '**/claims', 2);
    await button(page, TAKE).click();
    await page.getByText('You may have got a task.').waitFor();
    await page.reload();
    await button(page, TAKE).click();
    expect(await region(page, 'Details').innerText()).toContain('task-0');
    expect((await read(second)).state).toBe('queued');

    const warning = page.getByText('Your lease could not be renewed');
    await page.route('**/heartbeat', (route) => route.abort());
    await page.clock.fastForward(30_000);
    await warning.waitFor();
    await page.unroute('**/heartbeat');
    await page.clock.fastForward(30_000);
    await warning.waitFor({ state: 'detached' });
    await button(page, 'Complete').waitFor();
  });

  test('one lost response costs neither the claim nor the report a second click', async () => {
    const id = await add();
    const page = await open('anna');
    for (const path of ['**/claims', '**/complete']) await loseResponse(page, path);
    await button(page, TAKE).click();
    await field(page).fill('Done');
    await button(page, 'Complete').click();
    await page.getByText('The task is complete.').waitFor({ timeout: 20_000 });
    expect(await read(id)).toMatchObject({ state: 'succeeded', result: 'Done' });
  });

  test('a report goes out as soon as an outage is over', async () => {
    const { id, page } = await begin();
    await page.route('**/v1/**', (route) => route.abort());
    await button(page, 'Complete').click();
    await page.getByText('This page is out of date.').waitFor();
    await button(page, 'Send it again').waitFor();
    await page.clock.runFor(1000);
    await page.unroute('**/v1/**');
    await button(page, TAKE).waitFor({ timeout: 20_000 });
    expect((await read(id)).state).toBe('succeeded');
  });

  test('a report whose response was lost can no longer be edited, and is repeated until it is confirmed', async () => {
    const { id, page } = await begin();
    await page.route('**/complete', (route) => route.abort());
    await loseResponse(page, '**/complete');
    await button(page, 'Complete').click();
    await button(page, 'Send it again').waitFor();
    expect(await field(page).isEditable()).toBe(false);
    await page.reload();
    await button(page, 'Send it again').waitFor();
    await page.unroute('**/complete');
    await page.reload();
    await button(page, TAKE).waitFor();
    expect(await read(id)).toMatchObject({ state: 'succeeded', result: 'Half done' });
  });

  test.for([400, 413, 422])(
    'after a report that is rejected with %i, the tab keeps its lease and sends what the person types next',
    async (status) => {
      const { id, page } = await begin();
      const json = { status, code: 'invalid_request', title: 'Invalid', detail: 'Not like that.' };
      const reject = { status, contentType: 'application/problem+json', json };
      await page.route('**/complete', (route) => route.fulfill(reject), { times: 1 });
      await button(page, 'Complete').click();
      await page.getByText(json.detail).waitFor();
      await Promise.all([page.waitForResponse('**/heartbeat'), page.clock.fastForward(30_000)]);
      await field(page).fill('Better');
      await button(page, 'Complete').click();
      await button(page, TAKE).waitFor();
      expect(await read(id)).toMatchObject({ state: 'succeeded', result: 'Better' });
    },
  );

  test('the holder learns that the job was cancelled', async () => {
    const { id, page } = await begin();
    await region(page, 'In progress').getByText('anna (you)').waitFor();
    await agent.call('POST', '/v1/jobs/cancel', { job: id });
    await page.getByText('Someone cancelled this task').waitFor();
    await button(page, 'Release').click();
    await button(page, TAKE).waitFor();
    expect((await read(id)).state).toBe('cancelled');
  });

  test('a viewer without the scope work sees live who holds what, and can take nothing', async () => {
    await add();
    const page = await open('vera', ['read', 'human', 'operate']);
    await page.getByText('you need the work scope').waitFor();
    expect(await button(page, TAKE).count()).toBe(0);
    const refusal = await page.evaluate(
      async (path) => (await fetch(path, { method: 'POST' })).json() as unknown,
      `/v1/queues/${queue}/claims`,
    );
    expect(refusal).toMatchObject({
      status: 403,
      detail: expect.stringContaining('work') as string,
    });
    const held = await agent.claim(queue);
    await region(page, 'In progress').getByText('agent-1').waitFor();
    await held.complete();
    await region(page, 'Done').getByText('agent-1').waitFor();
  });

  test('a task that failed three times is not shown as success, and a phone shows who failed and on what', async () => {
    await add();
    await (await agent.claim(queue)).complete();
    const page = await open('anna', ['read', 'human']);
    const perfect = page.getByRole('cell', { name: '100%' });
    await perfect.waitFor();
    const id = await add();
    for (const code of ['one', 'two', 'three']) await (await agent.claim(queue)).fail(code, 'No.');
    await perfect.waitFor({ state: 'detached' });
    await page.goto('/dashboard');
    expect(await page.locator('.answer').innerText()).toBe('1 job needs a person.');
    await page.locator('td.total').getByText('1').waitFor();
    await perfect.waitFor({ state: 'detached' });

    await page.setViewportSize({ width: 390, height: 844 });
    await page.goto(`/dashboard/jobs/${id}`);
    await page.getByText('3 of 3').waitFor();
    expect(await region(page, 'Timeline').innerText()).toMatch(/Attempt 2\s+agent-1/);
    await page.goto('/dashboard/needs-a-person');
    const payload = await region(page, 'Payload').boundingBox();
    expect((await button(page, 'Send it back').boundingBox())?.y).toBeGreaterThan(
      payload?.y ?? Infinity,
    );
  });
});

/** A task as a racer holds it. `shown` is the payload that the racer saw. */
interface Task {
  readonly shown: string;
  readonly complete: (result: string) => Promise<unknown>;
}

async function takeInBrowser(page: Page): Promise<Task> {
  await button(page, TAKE).click();
  return {
    shown: await region(page, 'Details').innerText(),
    async complete(result) {
      await field(page).fill(result);
      await button(page, 'Complete').click();
      await button(page, TAKE).waitFor();
    },
  };
}

async function takeOverHttp(agent: Agent, queue: string): Promise<Task> {
  const [job] = ((await agent.call('POST', `/v1/queues/${queue}/claims`, {})) as Claim).jobs;
  if (job === undefined) throw new Error(`${agent.name} got no task`);
  const { id, fencing_token, payload } = job;
  return {
    shown: JSON.stringify(payload),
    complete: (result) =>
      agent.call('POST', `/v1/leases/${id}/complete`, { fencing_token, result }),
  };
}

async function takeOverMcp(agent: McpAgent): Promise<Task> {
  const job = await agent.claim({});
  if (job === undefined) throw new Error('The MCP agent got no task');
  return {
    shown: JSON.stringify(job.payload),
    complete: (result) => agent.done('complete', { ...McpAgent.lease(job), result }),
  };
}

function setHidden(page: Page, isHidden: boolean): Promise<void> {
  return page.evaluate((hidden) => {
    Object.defineProperties(document, {
      hidden: { value: hidden, configurable: true },
      visibilityState: { value: hidden ? 'hidden' : 'visible', configurable: true },
    });
    document.dispatchEvent(new Event('visibilitychange', { bubbles: true }));
  }, isHidden);
}
