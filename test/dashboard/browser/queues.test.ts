import type { Page } from 'playwright-core';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { createAgent, type Agent } from './support/agent.ts';
import { axeFaults } from './support/axe.ts';
import { createDashboardHarness, type DashboardHarness } from './support/dashboard-harness.ts';
import { withBrowser } from './support/chromium.ts';

withBrowser('the charts and settings of queues', () => {
  let dashboard: DashboardHarness;
  let agent: Agent;
  let page: Page;
  beforeAll(async () => {
    dashboard = await createDashboardHarness();
    agent = await createAgent(dashboard, 'agent-7');
    for (const queue of ['emails', 'images'])
      await agent.call('PUT', `/v1/queues/${queue}`, { delivery: 'pull', concurrency: 8 });
    for (const type of ['email.welcome', 'email.welcome', 'email.receipt'])
      await run('emails', type);
    await run('images', 'image.resize');
    ({ page } = await dashboard.person({ subject: 'anna' }));
  });
  afterAll(() => dashboard.close());

  async function run(queue: string, type: string): Promise<void> {
    await agent.call('POST', '/v1/jobs', { queue, type, payload: {} });
    await (await agent.claim(queue)).complete();
  }

  /** Waits until the chart of this range says this to a screen reader. */
  const chartSays = (name: string, text: string): Promise<void> =>
    page
      .getByRole('slider', { name })
      .and(page.locator(`[aria-valuetext*="${text}"]`))
      .waitFor();

  test('the charts cover three ranges, for all queues, one queue and one type', async () => {
    await chartSays('Last hour', 'In total: 4 done');
    expect(await page.getByRole('slider').innerText()).toMatch(
      /Wait to start, median\s+\d.*95% within \d.*Run time, median\s+\d.*95% within \d/s,
    );
    // Until a range is chosen, the axis begins with the first job, in steps of seconds.
    await page.getByRole('slider').press('Home');
    await chartSays('Last hour', ' to ');
    expect(await page.getByRole('slider').getAttribute('aria-valuetext')).toMatch(
      /to \d\d:\d\d:\d\d: .*Wait to start/,
    );
    await page.getByRole('button', { name: '7 d' }).click();
    await chartSays('Last 7 days', 'In total: 4 done');
    await page.getByRole('table').getByRole('link', { name: 'emails', exact: true }).click();
    await chartSays('Last hour', 'In total: 3 done');
    await page.getByRole('button', { name: '1 h' }).click();
    await chartSays('Last hour', 'In total: 3 done');
    expect(await page.getByRole('slider').getAttribute('aria-valuemax')).toBe('60');
    await page.getByRole('link', { name: 'email.welcome', exact: true }).click();
    await chartSays('Last hour', 'In total: 2 done');
  });

  test('the keyboard and the pointer read single steps', async () => {
    await page.goto('/dashboard?range=1h');
    const chart = page.getByRole('slider');
    await chart.press('Home');
    await chartSays('Last hour', ': 0 done');
    await chart.press('ArrowRight');
    expect(await chart.getAttribute('aria-valuenow')).toBe('1');
    await chart.press('Escape');
    await chartSays('Last hour', 'In total');
    await chart.locator('.plot').first().hover();
    await chartSays('Last hour', ': 0 done');
    expect(['29', '30']).toContain(await chart.getAttribute('aria-valuenow'));
    await page.mouse.move(0, 0);
  });

  test('a finished job and a pause appear without a reload, but below a board only after Refresh', async () => {
    await page.goto('/dashboard/queues/images');
    await chartSays('Last hour', 'In total: 1 done');
    await run('images', 'image.resize');
    await page.getByRole('heading', { name: 'Done 2' }).waitFor();
    await chartSays('Last hour', 'In total: 1 done');
    await page.getByRole('button', { name: 'Refresh' }).click();
    await chartSays('Last hour', 'In total: 2 done');

    await agent.call('POST', '/v1/jobs', { queue: 'images', type: 'image.resize', payload: {} });
    const held = await agent.claim('images');
    await agent.call('PUT', '/v1/queues/images', { delivery: 'handler' });
    await page.getByRole('button', { name: 'Refresh' }).waitFor({ state: 'detached' });
    await held.complete();
    await agent.call('POST', '/v1/queues/images/pause');
    await chartSays('Last hour', 'In total: 3 done');
    expect(await page.locator('.pause-mark').innerText()).toBe('images paused');
  });

  test('settings show old and new values, and only the changed ones are saved', async () => {
    await page.goto('/dashboard/queues/emails');
    await page.getByLabel('Jobs at once').fill('12');
    await page.getByLabel('Lease', { exact: true }).fill('1.5 min');
    await page.getByText('Jobs at once 8 → 12').waitFor();
    await page.getByText('Lease 30 s → 90 s').waitFor();
    const request = page.waitForRequest((each) => each.method() === 'PUT');
    await page.getByRole('button', { name: 'Save 2 changes' }).click();
    const changed = { concurrency: 12, lease_seconds: 90 };
    expect((await request).postDataJSON()).toEqual(changed);
    await page.getByText('emails saved.').waitFor();
    expect(await agent.call('GET', '/v1/queues/emails')).toMatchObject(changed);
  });

  test('a refused setting keeps the input, and an empty limit means no limit', async () => {
    await page.goto('/dashboard/queues/images');
    const limit = page.getByLabel('Jobs at once');
    for (const [text, problem] of Object.entries({
      many: 'whole number',
      '99999': 'Jobs at once must',
    })) {
      await limit.fill(text);
      await limit.press('Enter');
      await page.getByRole('alert').getByText(problem).waitFor();
      expect(await limit.inputValue()).toBe(text);
    }
    expect(await axeFaults(page)).toEqual([]);
    await page.getByRole('button', { name: 'Undo' }).click();
    expect(await limit.inputValue()).toBe('8');
    await page.getByText('More settings').click();
    await page.getByLabel('First retry within').fill('9 days');
    await limit.press('Enter');
    await page.getByRole('alert').getByText('at most the “Longest wait for a retry”').waitFor();
    await page.getByRole('button', { name: 'Undo' }).click();
    await limit.fill('');
    await limit.press('Enter');
    await page.getByText('images saved.').waitFor();
    expect(await agent.call('GET', '/v1/queues/images')).toMatchObject({ concurrency: null });
  });

  test('S2.6 Pause shows at once on a failing queue, and only on hover on a healthy one', async () => {
    const job = { queue: 'images', type: 'image.resize', payload: {}, max_attempts: 1 };
    await agent.call('POST', '/v1/jobs', job);
    await agent.call('POST', '/v1/queues/images/resume');
    await (await agent.claim('images')).fail('bad_format', 'Cannot read HEIC files');
    await page.mouse.move(0, 0);
    await page.goto('/dashboard');
    const opacity = (name: string): Promise<string> =>
      page.getByRole('button', { name }).evaluate((button) => getComputedStyle(button).opacity);
    expect(await opacity('Pause images')).toBe('1');
    expect(await opacity('Pause emails')).toBe('0');
  });

  test('among many queues, only healthy ones are folded, and no board', async () => {
    for (let at = 0; at < 25; at += 1) {
      await agent.call('PUT', `/v1/queues/many-${at}`, { delivery: at === 9 ? 'pull' : 'handler' });
      if (at < 8) await agent.call('POST', `/v1/queues/many-${at}/pause`);
    }
    await page.goto('/dashboard');
    const more = page.getByRole('button', { name: /Show \d+ more healthy queues/ });
    const rows = page.getByRole('rowheader', { name: 'many-' });
    await more.waitFor();
    expect(await rows.count()).toBe(9);
    await more.click();
    await expect.poll(() => rows.count()).toBe(25);
  });
});
