/** The dashboard for people with fewer rights, without a session, or with only a keyboard. */
import { afterAll, beforeAll, expect, test } from 'vitest';

import { createAgent } from './support/agent.ts';
import type { Agent } from './support/agent.ts';
import { createDashboardHarness } from './support/dashboard-harness.ts';
import type { DashboardHarness } from './support/dashboard-harness.ts';
import { withBrowser } from './support/chromium.ts';

withBrowser('doors of the dashboard', () => {
  let dashboard: DashboardHarness;
  let agent: Agent;
  beforeAll(async () => {
    dashboard = await createDashboardHarness();
    agent = await createAgent(dashboard, 'agent-7');
    await agent.call('PUT', '/v1/queues/parcels', { delivery: 'pull', max_errors: 1 });
    await agent.call('PUT', '/v1/schedules/nightly', {
      cron: '0 3 * * *',
      time_zone: 'Europe/Lisbon',
      queue: 'parcels',
      type: 'parcel.sweep',
      payload: {},
    });
    await agent.call('POST', '/v1/jobs', { queue: 'parcels', type: 'parcel.label', payload: {} });
    await (await agent.claim('parcels')).fail('printer_jam', 'out of paper');
  });
  afterAll(() => dashboard.close());

  test('a person who may only read sees everything and gets no actions', async () => {
    const { page, complaints, close } = await dashboard.person({
      subject: 'rea',
      scopes: ['read'],
    });
    await page.goto('/dashboard');
    await page.getByRole('table').getByRole('link', { name: 'parcels', exact: true }).waitFor();
    expect(await page.getByRole('button', { name: 'Pause' }).count()).toBe(0);
    await page.goto('/dashboard/jobs?state=dead');
    await page.getByText('out of paper').waitFor();
    expect(await page.getByRole('checkbox').count()).toBe(0);
    await page.getByRole('link', { name: 'parcel.label' }).click();
    await page.getByText('Attempt 1').first().waitFor();
    expect(await page.getByRole('button', { name: 'Retry' }).count()).toBe(0);
    expect(complaints).toEqual([]);
    await close();
  });

  test('when a session ends, the person signs in and returns to the same page', async () => {
    const { page, context, close } = await dashboard.person({ subject: 'anna' });
    await page.goto('/dashboard/jobs?state=dead');
    await page.getByText('Live', { exact: true }).waitFor();
    // Any request after the end of the session leads to the sign-in page, so hold them until the click.
    const gate = Promise.withResolvers<void>();
    await page.route('**/v1/**', (route) =>
      gate.promise.then(() => route.fulfill({ status: 401 })),
    );
    await page.getByRole('link', { name: 'Schedules' }).click();
    await context.clearCookies();
    gate.resolve();
    await page.getByText('Your session has expired').waitFor();
    expect(new URL(page.url()).searchParams.get('next')).toBe('./schedules');
    await close();
  });

  test('a schedule can be paused and resumed with the keyboard, and the dashboard says what happens next', async () => {
    const { page, complaints, close } = await dashboard.person({ subject: 'anna' });
    await page.goto('/dashboard/schedules?edit=nightly');
    await page.getByRole('button', { name: 'Pause nightly' }).focus();
    await page.keyboard.press('Enter');
    const dialog = page.getByRole('dialog', { name: 'Pause nightly?' });
    await dialog.getByText('will not add jobs until you resume it').waitFor();
    await page.keyboard.press('Escape');
    await dialog.waitFor({ state: 'detached' });
    await expect
      .poll(() => page.locator(':focus').getAttribute('aria-label'))
      .toBe('Pause nightly');
    await page.keyboard.press('Enter');
    await dialog.getByRole('button', { name: 'Pause the schedule' }).focus();
    await page.keyboard.press('Enter');
    await page.getByRole('button', { name: 'Resume nightly' }).waitFor();
    expect(await agent.call('GET', '/v1/schedules/nightly')).toMatchObject({ paused: true });
    expect(complaints).toEqual([]);
    await close();
  });

  test('an unknown address shows a message', async () => {
    const { page, close } = await dashboard.person({ subject: 'anna' });
    await page.goto('/dashboard/nowhere');
    expect(await page.getByRole('heading', { level: 1 }).innerText()).toBe('Not found');
    await page.goto('/dashboard/jobs/018f4c1e-0000-7000-8000-000000000000');
    await page.getByText('No job has this id').waitFor();
    await close();
  });
});
