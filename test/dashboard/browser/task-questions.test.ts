/** How a person gets from a task board to an agent's question, and answers it. */
import type { Page } from 'playwright-core';
import { afterAll, beforeAll, beforeEach, expect, onTestFinished, test } from 'vitest';

import { createAgent, type Agent } from './support/agent.ts';
import { withBrowser } from './support/chromium.ts';
import { createServiceHarness, type ServiceHarness } from './support/dashboard-harness.ts';
import { faultsOf } from './support/windows.ts';

const button = (page: Page, name: string) => page.getByRole('button', { name, exact: true });
const note = (page: Page) => page.getByLabel('Your answer', { exact: true });

withBrowser('a task’s question', () => {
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
    await agent.call('PUT', `/v1/queues/${queue}`, { delivery: 'pull' });
  });

  async function ask(title: string, question = 'Refund?'): Promise<string> {
    await agent.call('POST', '/v1/jobs', { queue, type: 'review', payload: { title } });
    const held = await agent.claim(queue);
    await held.ask(question);
    return held.id;
  }

  async function open(path: string, subject = 'maria'): Promise<Page> {
    const { page, close } = await dashboard.person({ subject });
    onTestFinished(close);
    await page.goto(`/dashboard/${path}`);
    return page;
  }

  test('a card leads to the form that answers its question', async () => {
    for (const title of ['Cup', 'Saucer']) await ask(title);
    const id = await ask('Teapot', 'Which card?');
    const page = await open(`queues/${queue}`);
    await page.setViewportSize({ width: 390, height: 844 });
    await page.getByRole('link', { name: 'Teapot' }).click();
    expect(page.url()).toContain(`/needs-a-person?queue=${queue}&job=${id}`);
    await page.getByRole('heading', { name: 'Which card?' }).waitFor();
    const selected = page.locator('.asks [aria-current]');
    await expect.poll(async () => (await selected.boundingBox())?.x).toBeLessThan(195);
    await note(page).fill('The first.');
    await button(page, 'Send the answer').click();
    await page.getByRole('heading', { name: 'Refund?' }).waitFor();
    expect(await agent.claim(queue)).toMatchObject({ id, note: 'The first.' });
  });

  test('the main action on the job’s page answers, and Complete warns that it does not', async () => {
    const id = await ask('Teapot');
    const page = await open(`jobs/${id}`);
    const primary = page.locator('.head .primary');
    await button(page, 'Take it').click();
    await button(page, 'Complete').waitFor();
    expect(await primary.allInnerTexts()).toEqual(['Answer and send back']);
    expect(await faultsOf(page)).toEqual([]);
    await button(page, 'Complete').click();
    await page.getByRole('dialog').getByText('This does not answer the question').waitFor();
    await page.keyboard.press('Escape');
    await button(page, 'Release').click();
    await button(page, 'Take it').waitFor();
    await primary.click();
    await note(page).fill('Yes.');
    await button(page, 'Send the answer').click();
    await page.getByText('The job is back in its queue.').waitFor();
    expect(await agent.claim(queue)).toMatchObject({ id, note: 'Yes.' });
  });

  test.for([
    { winner: 'ben', others: 0, sends: false },
    { winner: 'ben', others: 0, sends: true },
    { winner: 'ben', others: 1, sends: false },
    { winner: 'maria', others: 1, sends: true },
  ])(
    'whoever answers too late is told so, and keeps their text: %o',
    async ({ winner, others, sends }) => {
      const id = await ask('Teapot');
      if (others > 0) await ask('Cup', 'Replace?');
      const path = `needs-a-person?queue=${queue}&job=${id}`;
      const [page, first] = [await open(path), await open(path, winner)];
      await note(page).fill('No.\nAsk for a photo.');
      await button(first, 'Take it').click();
      await button(first, 'Release').click();
      await button(first, 'Take it').waitFor();
      const gate = Promise.withResolvers<void>();
      await page.route('**/claims', (route) => gate.promise.then(() => route.continue()));
      if (sends) await button(page, 'Send the answer').click();
      await note(first).fill('Yes.');
      await button(first, 'Send the answer').click();
      await page.locator(`.asks a[href$="${id}"]`).waitFor({ state: 'detached' });
      gate.resolve();

      const draft = page.getByRole('alert').getByLabel('Your answer was not sent');
      expect(await draft.inputValue({ timeout: 8000 })).toBe('No.\nAsk for a photo.');
      await first
        .getByText(others > 0 ? 'Replace?' : 'No job needs a person')
        .first()
        .waitFor();
      expect(await first.getByText('not sent').count()).toBe(0);
      expect(await faultsOf(page)).toEqual([]);

      // The text outlasts the agent's next question about the same task.
      const held = await agent.claim(queue);
      expect(held.note).toBe('Yes.');
      await held.ask('How much?');
      await page.locator('.asks').getByText('How much?').waitFor();
      expect(await draft.inputValue()).toBe('No.\nAsk for a photo.');
      await page.getByRole('link', { name: 'Open the next one' }).click();
      expect(await note(page).inputValue()).toBe('');
    },
  );

  test('an answer is confirmed after one lost response', async () => {
    await ask('Teapot');
    const page = await open(`needs-a-person?queue=${queue}`);
    for (const path of ['**/v1/claims', '**/send-back'])
      await page.route(
        path,
        async (route) => {
          const headers = { ...(await route.request().allHeaders()), origin: dashboard.worker.url };
          await route.fetch({ headers });
          await route.abort();
        },
        { times: 1 },
      );
    await note(page).fill('Yes.');
    await button(page, 'Send the answer').click();
    await page.getByText('Answer sent.').waitFor();
    expect((await agent.claim(queue)).note).toBe('Yes.');
  });

  test('an answer whose response was lost is not called unsent', async () => {
    await ask('Teapot');
    const page = await open(`needs-a-person?queue=${queue}`);
    await page.route('**/send-back', async (route) => {
      const headers = { ...(await route.request().allHeaders()), origin: dashboard.worker.url };
      await route.fetch({ headers });
      await route.abort();
    });
    await note(page).fill('Yes.');
    await button(page, 'Send the answer').click();
    const draft = page.getByLabel('Your answer may not have been sent');
    expect(await draft.inputValue({ timeout: 8000 })).toBe('Yes.');
  });

  test('a task has its title on its page, in dialogs and in lists, unless payloads are hidden', async () => {
    const title = `<img src=x onerror=alert(1)> ${'W'.repeat(80)}`;
    const id = await ask(title);
    const page = await open(`jobs/${id}`);
    await button(page, 'Take it').click();
    await button(page, 'Complete').click();
    expect(await page.locator('h1').textContent()).toBe(title);
    await page.getByRole('dialog', { name: `Complete “${title}”?` }).waitFor();
    expect(await faultsOf(page)).toEqual([]);
    await page.keyboard.press('Escape');
    expect(await faultsOf(page)).toEqual([]);

    await page.goto(`/dashboard/jobs?queue=${queue}`);
    const row = page.getByRole('rowheader').getByText(title, { exact: true });
    await row.waitFor();
    const other = await page.context().newPage();
    await other.goto(`/dashboard/jobs/${id}`);
    await button(other, 'Release').click();
    await page.getByRole('row').getByText('Refund?').waitFor();
    expect(await row.count()).toBe(1);

    await page.goto(`/dashboard/needs-a-person?queue=${queue}`);
    await page.locator('.asks').getByText(title).waitFor();
    await page.getByRole('article').getByRole('link', { name: title }).waitFor();
    await ask('Cup');
    await page.locator('.asks').getByText('Cup').waitFor();
    expect(await page.locator('main img').count()).toBe(0);
    expect(await faultsOf(page)).toEqual([]);

    await page
      .getByRole('region', { name: 'Payload' })
      .getByRole('button', { name: 'Hide' })
      .click();
    await expect.poll(() => page.locator('main').innerText()).not.toMatch(/WWW|Cup/);
    for (const path of [`jobs/${id}`, `jobs?queue=${queue}`]) {
      await page.goto(`/dashboard/${path}`);
      await page.locator('main').getByText('review', { exact: true }).first().waitFor();
      expect(await page.locator('main').innerText()).not.toMatch(/WWW|Cup/);
    }
  });

  test('a job of a handler’s queue is still named by its type', async () => {
    await agent.call('PUT', '/v1/queues/pushed', { delivery: 'handler' });
    const job = { queue: 'pushed', type: 'email.send', payload: { subject: 'Hello' } };
    await agent.call('POST', '/v1/jobs', { ...job, delay_seconds: 3600 });
    const page = await open('queues/pushed');
    // Start where the page has to load the queue's settings, so that it knows how the queue delivers.
    await page.locator('.answer').waitFor();
    await page.getByRole('link', { name: 'Jobs' }).first().click();
    await page.getByRole('grid').getByRole('link', { name: 'email.send' }).click();
    await button(page, 'Cancel').click();
    await page.getByRole('dialog', { name: /^Cancel email\.send/ }).waitFor();
    expect(await page.locator('h1').textContent()).toBe('email.send');
  });
});
