import type { Page } from 'playwright-core';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { createAgent, type Agent } from './support/agent.ts';
import { axeFaults } from './support/axe.ts';
import { createDashboardHarness, type DashboardHarness } from './support/dashboard-harness.ts';
import { withBrowser } from './support/chromium.ts';
import { addDeadJobs, addJobs, confirm, listIds, openLive, press } from './support/job-pages.ts';

withBrowser('the list of jobs', () => {
  let dashboard: DashboardHarness;
  let agent: Agent;
  let page: Page;
  beforeAll(async () => {
    dashboard = await createDashboardHarness();
    agent = await createAgent(dashboard, 'agent-7');
    ({ page } = await dashboard.person({ subject: 'anna' }));
  });
  afterAll(() => dashboard.close());

  const row = (id = '') => page.getByRole('row', { name: id.slice(-8) });

  test('rows stay in place while jobs arrive and end', async () => {
    const [old] = await addJobs(agent, 'busy', 3);
    await openLive(page, '/jobs?queue=busy&state=queued');
    const before = await row(old).boundingBox();
    const [added] = await addJobs(agent, 'busy', 12);
    await (await agent.claim('busy')).complete();
    await row(old).getByText('Succeeded').waitFor();
    expect(await row(old).boundingBox()).toEqual(before);
    await press(page, '12 new jobs');
    await row(added).waitFor();
    expect(await row(old).count()).toBe(0);
  });

  test.each([1280, 320])('Back keeps the place and the selection at %i px', async (width) => {
    await page.setViewportSize({ width, height: 720 });
    const ids = (await addJobs(agent, `back${width}`, 100)).toReversed();
    await openLive(page, `/jobs?queue=back${width}`);
    await row(ids[0]).getByRole('checkbox').click();
    await page.evaluate('scrollTo(0, document.documentElement.scrollHeight)');
    await row(ids[95])
      .getByRole('checkbox')
      .click({ modifiers: ['Shift'] });
    await page.getByText('96 selected').waitFor();
    const before = await row(ids[96]).boundingBox();
    await row(ids[96]).getByRole('link').click();
    await page.getByRole('region', { name: 'Payload' }).waitFor();
    expect(await page.evaluate('document.documentElement.scrollWidth')).toBe(width);
    await addJobs(agent, `back${width}`, 2);
    await page.goBack();
    await page.getByText('2 new jobs').waitFor();
    await page.getByText('96 selected').waitFor();
    await row(ids[96]).waitFor();
    await expect.poll(() => row(ids[96]).boundingBox()).toEqual(before);
    expect(await page.evaluate('document.documentElement.scrollWidth')).toBe(width);
    await page.setViewportSize({ width: 1280, height: 720 });
  });

  test('a search by payload announces only new jobs that match', async () => {
    const wanted = { payload: { customer_id: 'cus_4711' }, delay_seconds: 3600 };
    const [other] = await addJobs(agent, 'search', 1);
    const [id] = await addJobs(agent, 'search', 1, wanted);
    await openLive(page, '/jobs');
    await row(other).waitFor();
    await page.getByLabel('Add a filter').fill('queue:search customer_id:cus_4711');
    await page.keyboard.press('Enter');
    await row(other).waitFor({ state: 'detached' });
    await row(id).waitFor();
    await addJobs(agent, 'search', 2);
    await addJobs(agent, 'search', 1, wanted);
    await page.getByText('1 new job').waitFor();
    await press(page, 'Remove customer_id:cus_4711');
    await row(other).waitFor();
    await page.getByRole('link', { name: 'Scheduled' }).click();
    await expect.poll(() => page.getByRole('rowheader').count()).toBe(2);
  });

  test('all jobs that match are cancelled, beyond the first page and in spite of a lost request', async () => {
    const [spared] = await addJobs(agent, 'many', 1);
    const ids: string[] = [];
    for (const count of [100, 100, 10])
      ids.push(...(await addJobs(agent, 'many', count, { tags: ['old'] })));
    await openLive(page, '/jobs?tag=old');
    await row(ids.at(-1)).getByRole('checkbox').click();
    expect(await axeFaults(page)).toEqual([]);
    await press(page, 'Select all that match');
    await page.getByText('210 selected').waitFor();
    await press(page, 'Cancel jobs');
    const [late] = await addJobs(agent, 'many', 1, { tags: ['old'] });
    let requests = 0;
    await page.route('**/jobs/cancel', (route) =>
      (requests += 1) === 5 ? route.abort() : route.continue(),
    );
    await press(page, 'Cancel 210 jobs');
    await page.getByText('The server cannot be reached').waitFor();
    expect(await axeFaults(page)).toEqual([]);
    await confirm(page, 'Cancel 210 jobs');
    await page.getByText('210 jobs cancelled.').waitFor();
    expect(await listIds(agent, 'queue=many&state=queued')).toEqual([spared, late]);
  }, 120_000);

  test('selected jobs are not cancelled if one of them was retried in the meantime', async () => {
    const [id] = await addDeadJobs(agent, 'dead', 3, 'Gateway answered 401');
    await openLive(page, '/jobs?queue=dead');
    await page.getByLabel('Select all rows').click();
    await press(page, 'Cancel dead jobs');
    await page.getByLabel('Reason').fill('Too old');
    await agent.call('POST', '/v1/jobs/retry', { jobs: [id], reason: 'Fixed' });
    await page.getByText('Waiting for a worker').waitFor();
    await press(page, 'Cancel 3 jobs');
    await page.getByText('now has 2 dead jobs, not 3').waitFor();
    await confirm(page, 'Go back');
    await press(page, 'Retry');
    await page.getByLabel('What changed?').fill('Fixed');
    await confirm(page, 'Retry 2 jobs');
    expect(await listIds(agent, 'queue=dead&state=queued')).toHaveLength(3);
  });
});
