/** The full history: recent entries, older ones on request, and new ones as they happen. */
import type { Page } from 'playwright-core';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { createAgent, type Agent } from './support/agent.ts';
import {
  createServiceHarness,
  type DashboardHarness,
  type Person,
} from './support/dashboard-harness.ts';
import { withBrowser } from './support/chromium.ts';

/** More than one page of the log. */
const JOBS = 120;

withBrowser('S2.6 S2.7 all events in the history', () => {
  let dashboard: DashboardHarness;
  let agent: Agent;
  let anna: Person;
  let page: Page;
  beforeAll(async () => {
    dashboard = await createServiceHarness();
    agent = await createAgent(dashboard, 'agent-7');
    for (const queue of ['parcels', 'letters']) {
      await agent.call('PUT', `/v1/queues/${queue}`, { delivery: 'pull' });
    }
    await add('letters', 'letter.first');
    await (await agent.claim('letters')).complete();
    const jobs = Array.from({ length: JOBS }, (_, at) => ({
      queue: 'parcels',
      type: `parcel.${at}`,
      payload: {},
    }));
    await agent.call('POST', '/v1/jobs/batch', { jobs });
    anna = await dashboard.person({ subject: 'anna' });
    ({ page } = anna);
  });
  afterAll(() => dashboard.close());

  const items = (text: string | RegExp) => page.getByRole('listitem').filter({ hasText: text });

  async function add(queue: string, type: string): Promise<void> {
    await agent.call('POST', '/v1/jobs', { queue, type, payload: {} });
  }

  test('S2.6 starts with recent events, and loads older ones on request', async () => {
    await page.goto('/dashboard/history?view=events');
    await items('parcel.119').waitFor();
    await page.getByText('Live', { exact: true }).waitFor();
    expect(await items(/parcel\./).count()).toBeLessThan(JOBS);
    expect(await items('letter.first').count()).toBe(0);
    await page.getByRole('button', { name: 'Load older entries' }).click();
    await items('letter.first').first().waitFor();
    const texts = await page.getByRole('listitem').locator('.event-what').allTextContents();
    expect(texts).toEqual([
      ...Array.from({ length: JOBS }, () => 'Created'),
      'Completed',
      'Claimed',
      'Created',
      'Queue settings changed',
      'Queue settings changed',
    ]);
    expect(await page.getByRole('button', { name: 'Load older entries' }).count()).toBe(0);
  });

  test('S2.7 shows new events as they happen', async () => {
    await page.mouse.move(0, 0);
    await add('letters', 'letter.second');
    await items('letter.second').waitFor();
    expect(await page.locator('.events li').first().innerText()).toContain('letter.second');
    expect(await items(/parcel\./).count()).toBe(JOBS);
  });

  test('can be filtered by queue, actor and type of event, whatever was loaded before', async () => {
    await page.getByRole('combobox', { name: 'Queue' }).selectOption('letters');
    await items('letter.first').first().waitFor();
    expect(await items(/parcel\./).count()).toBe(0);
    await page.getByLabel('Kind of entry').selectOption('Claimed');
    await expect.poll(() => page.locator('.event-what').allTextContents()).toEqual(['Claimed']);
    await page.getByRole('searchbox', { name: 'Name' }).fill('nobody');
    await page.keyboard.press('Enter');
    await page.getByText('No entries match these filters').waitFor();
    expect(page.url()).toContain('queue=letters&type=claimed&actor=nobody');
    await page.getByRole('searchbox', { name: 'Name' }).fill('agent-7');
    await page.keyboard.press('Enter');
    await items('Claimed').waitFor();
    // Filters also apply to new events.
    await (await agent.claim('parcels')).complete();
    await (await agent.claim('letters')).complete();
    await items('letter.second').waitFor();
    expect(await page.locator('.event-what').allTextContents()).toEqual(['Claimed', 'Claimed']);
    await page.reload();
    await items('letter.second').waitFor();
    expect(await page.locator('.event-what').allTextContents()).toEqual(['Claimed', 'Claimed']);
    expect(anna.complaints).toEqual([]);
  });
});
