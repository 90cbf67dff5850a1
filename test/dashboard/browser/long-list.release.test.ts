/** Ten thousand jobs on one page, used with the mouse and the keyboard. */
import type { Page } from 'playwright-core';
import { afterAll, beforeAll, expect, test } from 'vitest';

import { MAX_BATCH_JOBS } from '../../../shared/lib/limits.ts';
import { createAgent } from './support/agent.ts';
import type { Agent } from './support/agent.ts';
import { createDashboardHarness } from './support/dashboard-harness.ts';
import type { DashboardHarness, Person } from './support/dashboard-harness.ts';
import { withBrowser } from './support/chromium.ts';

const JOBS = 10_000;
/** The visible rows and a few around them, for any length of the list. */
const MOST_ROWS_DRAWN = 60;

withBrowser('a list of ten thousand jobs', () => {
  let dashboard: DashboardHarness;
  let agent: Agent;
  let anna: Person;
  let page: Page;
  beforeAll(async () => {
    dashboard = await createDashboardHarness();
    agent = await createAgent(dashboard, 'agent-7');
    await agent.call('PUT', '/v1/queues/bulk', { delivery: 'pull' });
    for (let from = 0; from < JOBS; from += MAX_BATCH_JOBS) {
      const jobs = Array.from({ length: MAX_BATCH_JOBS }, (_, at) => ({
        queue: 'bulk',
        type: `job.${from + at}`,
        payload: {},
      }));
      await agent.call('POST', '/v1/jobs/batch', { jobs });
    }
    anna = await dashboard.person({ subject: 'anna' });
    ({ page } = anna);
    await page.goto('/dashboard/jobs');
    await page.getByRole('row', { name: /job\.9999/ }).waitFor();
  }, 120_000);
  afterAll(() => dashboard.close());

  test('loads more while scrolling, and draws only the visible rows', async () => {
    const grid = page.getByRole('grid');
    while ((await grid.getAttribute('aria-rowcount')) === '-1') {
      await page.evaluate('scrollTo(0, document.documentElement.scrollHeight)');
      expect(await page.getByRole('row').count()).toBeLessThan(MOST_ROWS_DRAWN);
    }
    expect(await grid.getAttribute('aria-rowcount')).toBe(String(JOBS + 1));
    await page.getByRole('row', { name: /job\.0 / }).waitFor();
  }, 120_000);

  test('can be used with the keyboard, and the selected row stays visible', async () => {
    const focused = page.locator('tr:focus');
    await page.getByRole('row', { name: /job\.0 / }).focus();
    await page.keyboard.press('Home');
    await expect.poll(() => focused.getAttribute('aria-rowindex')).toBe('2');
    await page.keyboard.press('j');
    await page.keyboard.press('ArrowDown');
    await page.keyboard.press('k');
    await expect.poll(() => focused.getAttribute('aria-rowindex')).toBe('3');
    await page.keyboard.press('End');
    await expect.poll(() => focused.getAttribute('aria-rowindex')).toBe(String(JOBS + 1));
    expect(await focused.innerText()).toContain('job.0');
    await page.keyboard.press('Home');
    await expect.poll(() => focused.getAttribute('aria-rowindex')).toBe('2');
  });

  test('keeps up when keys are pressed faster than rows are drawn', async () => {
    const focused = page.locator('tr:focus');
    await page.evaluate(`(() => {
      for (const key of ['j', 'j', 'j', 'k', 'ArrowDown', 'k']) {
        document.activeElement.dispatchEvent(new KeyboardEvent('keydown', { key, bubbles: true }));
      }
    })()`);
    await expect.poll(() => focused.getAttribute('aria-rowindex')).toBe('4');
    await page.keyboard.press('Home');
    await expect.poll(() => focused.getAttribute('aria-rowindex')).toBe('2');
  });

  test('keeps the same job selected when a new one arrives', async () => {
    const focused = page.locator('tr:focus');
    await agent.call('POST', '/v1/jobs', { queue: 'bulk', type: 'job.new', payload: {} });
    await page.getByText('1 new job').waitFor();
    expect(await focused.innerText()).toContain('job.9999');
    expect(await focused.getAttribute('aria-rowindex')).toBe('2');
  });

  test('opens the selected job with Enter, and the page shows where it is', async () => {
    await page.keyboard.press('Enter');
    await page.getByRole('heading', { level: 1, name: 'job.9999' }).waitFor();
    await expect.poll(() => page.evaluate('document.activeElement.tagName')).toBe('H1');
    expect(await page.title()).toBe('Job · shop · Leasehold');
    await page.keyboard.press('g');
    await page.keyboard.press('e');
    await page.getByRole('heading', { level: 1, name: 'Errors' }).waitFor();
    expect(anna.complaints).toEqual([]);
  });
});
