/** The four lists at the top of a pull queue's page. */
import type { Page } from 'playwright-core';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';

import { createAgent, type Agent } from './support/agent.ts';
import { withBrowser } from './support/chromium.ts';
import { createServiceHarness, type ServiceHarness } from './support/dashboard-harness.ts';
import type { TokenOf } from './support/shop.ts';
import { faultsOf } from './support/windows.ts';

const HOSTILE = `<img src=x onerror=alert(1)>${'W'.repeat(200)}`;

const list = (page: Page, name: string) => page.getByRole('region', { name, exact: true });

withBrowser("a pull queue's lists", () => {
  let dashboard: ServiceHarness;
  let agent: Agent;
  beforeAll(async () => {
    dashboard = await createServiceHarness();
    agent = await createAgent(dashboard, 'agent-1');
  });
  afterAll(() => dashboard.close());

  const create = (queue: string) =>
    agent.call('PUT', `/v1/queues/${queue}`, { delivery: 'pull', sla_seconds: 3600 });
  const add = (queue: string, payload: unknown, options: object = {}) =>
    agent.call('POST', '/v1/jobs', { queue, type: 'review', payload, ...options });

  async function open(queue: string, who: Partial<TokenOf> = {}): Promise<Page> {
    const { page, close } = await dashboard.person(who, { viewport: { width: 390, height: 844 } });
    onTestFinished(close);
    await page.goto(`/dashboard/queues/${queue}`);
    return page;
  }

  test('do not call a task new that came back', async () => {
    await create('returned');
    await add('returned', { title: 'Teapot' });
    const { id, fencingToken: fencing_token } = await agent.claim('returned');
    await agent.call('POST', `/v1/leases/${id}/release`, { fencing_token });
    const task = list(await open('returned'), 'Waiting').getByRole('listitem');
    expect(await task.innerText()).toMatch(/^Teapot\s+Waiting for under a minute$/);
  });

  test(
    'show each task by its title, live, as text, by keyboard and at each width',
    { timeout: 120_000 },
    async () => {
      const queue = 'support';
      await create(queue);
      const person = await dashboard.person({ subject: 'anna' });
      onTestFinished(person.close);
      const { page } = person;
      await page.goto(`/dashboard/queues/${queue}`);
      await list(page, 'Waiting').getByText('Nothing is waiting.').waitFor();
      for (const title of [
        'Wrong tea in order 1041',
        'Refund a teapot that arrived in pieces',
        'Change my address',
      ])
        await add(queue, { title, text: 'Hello. '.repeat(1500) });
      await (await agent.claim(queue)).complete();
      await (await agent.claim(queue)).ask('It was paid with two cards. Which one do I refund?');
      await (await agent.claim(queue)).progress('Looking up the order');
      await add(queue, { subject: 'Where is my parcel?' }, { priority: 'high' });
      await add(queue, { title: HOSTILE });
      await add(queue, { order: 1044 });
      await add(queue, { title: 'Ask for a review' }, { delay_seconds: 7230 });

      await list(page, 'Waiting').getByRole('heading', { name: 'Waiting 4' }).waitFor();
      expect(await list(page, 'Waiting').locator('li a').allTextContents()).toEqual([
        'Where is my parcel?',
        HOSTILE.slice(0, 120),
        'order: 1044',
        'Ask for a review',
      ]);
      expect(await list(page, 'In progress').innerText()).toMatch(/Change my address\s+agent-1/);
      expect(await list(page, 'Needs a person').innerText()).toMatch(/Refund a teapot.*two cards/s);
      expect(await list(page, 'Done').innerText()).toMatch(/Wrong tea in order 1041\s+agent-1/);
      expect(await page.locator('main img').count()).toBe(0);
      expect(await faultsOf(page)).toEqual([]);

      await list(page, 'Done').getByRole('link', { name: 'Wrong tea' }).focus();
      await page.keyboard.press('Tab');
      await page.keyboard.press('Enter');
      await page.waitForURL(/\/jobs\?queue=support&state=succeeded$/);
      expect(person.complaints).toEqual([]);
    },
  );

  test('on a phone, the first screen leads to the tasks that need a person', async () => {
    await create('phone');
    for (let order = 0; order < 7; order++) await add('phone', { title: `Order ${order}` });
    await agent.claim('phone');
    const page = await open('phone');
    const link = page.getByRole('link', { name: '1 task needs a person' });
    await list(page, 'Waiting').waitFor();
    expect(await page.getByRole('link', { name: /tasks? needs? a person/ }).count()).toBe(0);
    await (await agent.claim('phone')).ask('Refund?');
    expect((await link.boundingBox())?.y).toBeLessThan(400);
    await link.press('Enter');
    const question = list(page, 'Needs a person').getByText('Refund?');
    await expect.poll(async () => (await question.boundingBox())?.y).toBeLessThan(400);
    await page.keyboard.press('Tab');
    expect(await list(page, 'Needs a person').locator(':focus').innerText()).toBe('Order 1');
  });

  test('leave a blank title out of the preview', async () => {
    await create('blank');
    await add('blank', { title: ' ', order: 1012 });
    const link = list(await open('blank'), 'Waiting').locator('li a');
    expect(await link.innerText()).toBe('order: 1012');
  });

  test.for(['read', 'operate'] as const)(
    'the settings tell someone who may %s when a person takes over',
    async (scope) => {
      const queue = `escalating-${scope}`;
      await agent.call('PUT', `/v1/queues/${queue}`, {
        delivery: 'pull',
        on_exhausted: 'escalate',
      });
      const page = await open(queue, { scopes: ['read', scope] });
      const row = page.locator('.settings li', {
        has: page.getByText('Attempts', { exact: true }),
      });
      expect(await row.innerText()).toContain('But a person takes over after 3 failed attempts');
    },
  );

  // The feed reads the database once for all viewers (boards.test.ts), so only a board's own requests could add to that.
  test(
    'S2.7 twenty open boards follow changing tasks without a request of their own',
    { timeout: 240_000 },
    async () => {
      const queue = 'crowded';
      await create(queue);
      // Without a job there are no charts, and a slow page would draw them after the first task.
      await add(queue, { title: 'earlier' });
      await (await agent.claim(queue)).complete();
      const pages: Page[] = [];
      const requests: string[] = [];
      for (let viewer = 0; viewer < 4; viewer++) {
        const { context, close } = await dashboard.person({
          subject: `viewer-${viewer}`,
          queues: [queue],
        });
        onTestFinished(close);
        for (let tab = 0; tab < 5; tab++) {
          const page = await context.newPage();
          // The charts ask for their marks last.
          const marks = ['changes', 'workers'].map((name) =>
            page.waitForRequest((request) => request.url().includes(`/v1/${name}`)),
          );
          await page.goto(`/dashboard/queues/${queue}`);
          await Promise.all([list(page, 'Waiting').waitFor(), ...marks]);
          pages.push(page);
        }
      }
      const work = async (title: string): Promise<void> => {
        await add(queue, { title });
        await (await agent.claim(queue)).complete();
        await Promise.all(
          pages.map((page) => list(page, 'Done').getByRole('link', { name: title }).waitFor()),
        );
      };
      // Once a page shows this task, it has connected and loaded its charts.
      await work('first');
      for (const page of pages) page.on('request', (request) => requests.push(request.url()));
      for (const title of ['second', 'third', 'fourth', 'fifth']) await work(title);
      expect(requests.filter((url) => !url.includes('/events/stream'))).toEqual([]);
    },
  );
});
