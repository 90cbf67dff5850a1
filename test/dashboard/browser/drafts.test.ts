/** What a person has typed stays until she sends it or discards it. */
import type { Page } from 'playwright-core';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';

import { SCOPES } from '../../../shared/lib/names.ts';
import { createAgent, type Agent } from './support/agent.ts';
import { withBrowser } from './support/chromium.ts';
import {
  createDashboardHarness,
  signIn,
  type DashboardHarness,
} from './support/dashboard-harness.ts';

const button = (page: Page, name: string) => page.getByRole('button', { name, exact: true });

withBrowser('drafts', () => {
  let dashboard: DashboardHarness;
  let agent: Agent;
  beforeAll(async () => {
    dashboard = await createDashboardHarness();
    agent = await createAgent(dashboard, 'agent-1');
    await agent.call('PUT', '/v1/queues/tasks', { delivery: 'pull' });
  });
  afterAll(() => dashboard.close());

  async function open(path: string): Promise<Page> {
    const { page, close } = await dashboard.person({ subject: 'maria' }, { timezoneId: 'UTC' });
    onTestFinished(close);
    await page.goto(`/dashboard/${path}`);
    return page;
  }

  test('an answer outlasts another question and a reload, and becomes the result', async () => {
    const ids: string[] = [];
    for (const question of ['Refund?', 'Replace?']) {
      await agent.call('POST', '/v1/jobs', { queue: 'tasks', type: 'review', payload: {} });
      const held = await agent.claim('tasks');
      await held.ask(question);
      ids.push(held.id);
    }
    const page = await open('needs-a-person');
    const answer = page.locator('#answer');
    await answer.fill('  ');
    await page.locator('.question [type=submit]').click();
    await page.getByRole('alert').getByText('first.').waitFor();
    await answer.fill('I refunded it.');
    await page.getByRole('link', { name: 'Replace?' }).click();
    await page.getByRole('heading', { name: 'Replace?' }).waitFor();
    expect(await answer.inputValue()).toBe('');
    await page.goBack();
    await page.reload();
    expect(await answer.inputValue()).toBe('I refunded it.');
    await button(page, 'I did it myself…').click();
    await page.getByRole('dialog').locator('[type=submit]').click();
    await page.getByRole('heading', { name: 'Replace?' }).waitFor();
    expect((await dashboard.worker.job(ids[0] ?? '')).result).toBe('I refunded it.');
  });

  test('a new task outlasts an expired session, but not Cancel or another person', async () => {
    const path = '/dashboard/new-job?queue=tasks';
    const page = await open('new-job?queue=tasks');
    const title = page.getByLabel('Title');
    const returnAs = async (subject: string) => {
      await page.context().clearCookies();
      await page.goto(path, { waitUntil: 'commit' });
      await page.getByText('Your session has expired').waitFor();
      await signIn(page, await dashboard.deployment.token({ subject, scopes: SCOPES }));
      await page.goto(path);
      return await title.inputValue();
    };
    await title.fill('Wrong tea');
    expect(await returnAs('maria')).toBe('Wrong tea');
    await page.getByRole('link', { name: 'Cancel' }).click();
    await page.goto(path);
    expect(await title.inputValue()).toBe('');
    await title.fill('Cold tea');
    expect(await returnAs('bob')).toBe('');
    expect(await page.evaluate(() => JSON.stringify(localStorage))).not.toContain('Cold tea');
  });

  test('a setting that is typed during a save is kept', async () => {
    const page = await open('queues/tasks');
    await page.getByLabel('Jobs at once').waitFor();
    const gate = Promise.withResolvers<void>();
    await page.route('**/v1/queues/tasks', (route) => gate.promise.then(() => route.continue()));
    await page.getByLabel('Jobs at once').fill('3');
    await button(page, 'Save 1 change').click();
    await page.getByLabel('Attempts', { exact: true }).fill('7');
    gate.resolve();
    await page.getByText('tasks saved').waitFor();
    await button(page, 'Save 1 change').waitFor();
    expect(await page.getByLabel('Attempts', { exact: true }).inputValue()).toBe('7');
  });

  test('the Time field of History takes one key after the other', async () => {
    const page = await open('history?view=jobs&at=2020-03-04T10:20:00.000Z');
    const time = page.getByLabel('Time');
    await time.focus();
    // Month, day, year, hour and minute.
    for (let part = 0; part < 4; part++) await page.keyboard.press('ArrowRight');
    for (const [key, minute] of [
      ['3', '03'],
      ['6', '36'],
    ] as const) {
      await page.keyboard.press(key);
      await page.getByText(`As of 4 Mar 2020 10:${minute}`).waitFor();
    }
    expect(await time.inputValue()).toBe('2020-03-04T10:36');
  });
});
