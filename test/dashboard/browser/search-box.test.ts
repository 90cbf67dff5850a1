import type { Page } from 'playwright-core';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { MAX_REQUESTS } from '../../../functions/dashboard/client/read-jobs.ts';
import { createAgent, type Agent } from './support/agent.ts';
import { axeFaults } from './support/axe.ts';
import { createDashboardHarness, type DashboardHarness } from './support/dashboard-harness.ts';
import { withBrowser } from './support/chromium.ts';
import { faultsOf } from './support/windows.ts';

withBrowser('the search box', () => {
  let dashboard: DashboardHarness;
  let agent: Agent;
  let page: Page;
  let deadId: string;
  beforeAll(async () => {
    dashboard = await createDashboardHarness();
    agent = await createAgent(dashboard, 'agent-7');
    await agent.call('PUT', '/v1/queues/payments', { delivery: 'pull', max_attempts: 1 });
    const job = { queue: 'payments', payload: { customer_id: 'cus_4711' } };
    await agent.call('POST', '/v1/jobs', { ...job, type: 'payment.refund', tags: ['vip'] });
    const held = await agent.claim('payments');
    await held.fail('handler_error', 'The key was revoked');
    deadId = held.id;
    // More newer jobs of this customer than the box shows.
    for (let count = 0; count < 8; count += 1)
      await agent.call('POST', '/v1/jobs', { ...job, type: 'payment.capture' });
    ({ page } = await dashboard.person({ subject: 'anna' }));
  });
  afterAll(() => dashboard.close());

  const search = async (text: string, path = '', key = '/'): Promise<void> => {
    await page.goto(`/dashboard${path}`);
    await page.getByText('Live', { exact: true }).waitFor();
    await page.keyboard.press(key);
    await page.keyboard.type(text);
  };

  test('a payload value finds the dead job first, with its error', async () => {
    await search('cus_4711');
    expect(await page.getByRole('option', { selected: true }).innerText()).toContain(
      'The key was revoked',
    );
    expect(await axeFaults(page)).toEqual([]);
    await page.keyboard.press('ArrowDown');
    await page.getByRole('option', { selected: true, name: 'payment.capture' }).waitFor();
  });

  test('a short id, a part of a type, a tag or a field opens the job from any page', async () => {
    const texts = {
      '/errors': deadId.slice(-8),
      '/schedules': 'refu',
      '/history': 'vip',
      '/jobs': 'customer_id:cus_4711',
    };
    for (const [path, text] of Object.entries(texts)) {
      await search(`${text}\n`, path, 'Control+k');
      await page.waitForURL(`**/jobs/${deadId}`);
      await page.locator('h1:focus').waitFor();
    }
    expect(await page.getByRole('dialog').count()).toBe(0);
  });

  test('it follows the cursor, stops at its limit and says how far it got', async () => {
    const cursors: (string | null)[] = [];
    await page.route(/search=rare/, (route) => {
      cursors.push(new URL(route.request().url()).searchParams.get('cursor'));
      return route.fulfill({
        json: { jobs: [], next_cursor: 'older', searched_back_to: '2020-03-12T12:00:00Z' },
      });
    });
    await search('rare');
    await page.getByText(/No jobs match. Searched back to \d+ Mar 2020/).waitFor();
    await page.getByRole('option', { name: 'Search older jobs' }).waitFor();
    // Dead jobs have a search of their own.
    expect(cursors).toHaveLength(2 * MAX_REQUESTS);
    expect(cursors.at(-1)).toBe('older');
    await search('nothing');
    await page.getByText('No jobs match. Searched all jobs.').waitFor();
  });

  test('the keyboard alone pauses a queue with a reason', async () => {
    await search('pause pay\n');
    await page.getByRole('dialog', { name: 'Pause payments?' }).waitFor();
    await page.keyboard.type('bank is down\n');
    await page.getByText('payments is paused.').waitFor();
    expect(await agent.call('GET', '/v1/queues/payments')).toMatchObject({
      paused: { by: 'anna', reason: 'bank is down' },
    });
  });

  test('it finds the boards, and takes the prefixes of the Jobs page', async () => {
    await agent.call('PUT', '/v1/queues/inbox', { delivery: 'pull' });
    await agent.call('POST', '/v1/jobs', {
      queue: 'inbox',
      type: 'reply',
      payload: { to: 'Maria Müller' },
    });
    await page.getByRole('link', { name: 'Boards' }).first().click();
    await page.getByRole('link', { name: 'inbox', exact: true }).waitFor();
    expect(await faultsOf(page, 'boards')).toEqual([]);
    await search('task');
    await page.getByRole('option', { name: 'inbox', exact: true }).waitFor();
    await search('queue:inbox müller');
    await page.getByRole('option', { name: 'to: Maria Müller' }).waitFor();
    await page.getByRole('option', { name: 'Show all jobs that match' }).click();
    await page.waitForURL('**/jobs?queue=inbox&search=*');
  });

  test('a reader finds queues, but no actions', async () => {
    const { page: reader } = await dashboard.person({ scopes: ['read'] });
    await reader.getByRole('button', { name: 'Search or jump to' }).click();
    await reader.getByRole('option', { name: 'payments', exact: true }).waitFor();
    expect(await reader.getByRole('group', { name: 'Actions' }).count()).toBe(0);
  });

  test('a pinned search and the theme outlast a reload', async () => {
    await search('vip');
    await page.getByRole('option', { name: 'Pin “vip”' }).click();
    await page.getByRole('button', { name: 'Dark' }).click();
    await page.reload();
    await page.getByRole('link', { name: 'vip', exact: true }).click();
    await page.waitForURL('**/jobs?search=vip');
    expect(await page.evaluate('getComputedStyle(document.body).colorScheme')).toBe('dark');
    await page.getByRole('button', { name: 'Unpin vip' }).click();
    await page.getByRole('navigation', { name: 'Pinned filters' }).waitFor({ state: 'hidden' });
  });

  test('keys that arrive within one frame start only one search', async () => {
    const typist = await dashboard.person();
    await typist.page.getByRole('button', { name: 'Search or jump to' }).click();
    const first = typist.page.waitForRequest(/search=/);
    await typist.page
      .getByRole('combobox', { name: 'Search' })
      .evaluate(async (input: HTMLInputElement) => {
        for (const text of ['cus', 'cus_4711']) {
          input.value = text;
          input.dispatchEvent(new Event('input'));
          // The dashboard renders in microtasks. Let them run, without waiting for a frame.
          for (let turn = 0; turn < 50; turn += 1) await Promise.resolve();
        }
      });
    expect((await first).url()).toContain('search=cus_4711');
    await typist.close();
  });
});
