/** Schedules, the history of changes, and the time that a person has for a job. */
import type { Page } from 'playwright-core';
import { afterAll, beforeAll, expect, test } from 'vitest';

import { createAgent } from './support/agent.ts';
import type { Agent } from './support/agent.ts';
import { createDashboardHarness } from './support/dashboard-harness.ts';
import type { DashboardHarness } from './support/dashboard-harness.ts';
import { withBrowser } from './support/chromium.ts';

const JOB = {
  queue: 'cards',
  type: 'card.print',
  payload: { scope: 'all' },
  tags: ['a, b'],
  max_attempts: 4,
  headers: { team: 'ops' },
};

let dashboard: DashboardHarness;
let sam: Agent;
let page: Page;

const press = (name: string) => page.getByRole('button', { name }).first().click();
const field = (name: string) => page.getByLabel(name, { exact: true });
const see = (text: string | RegExp) => page.getByText(text).first().waitFor();
const confirm = (name: string) => page.getByRole('dialog').getByRole('button', { name }).click();

async function open(path: string): Promise<void> {
  await page.goto(`/dashboard/${path}`);
  await page.getByText('Live', { exact: true }).first().waitFor();
}

async function addSchedule(name: string): Promise<string> {
  await sam.call('PUT', `/v1/schedules/${name}`, {
    ...JOB,
    cron: '0 3 * * *',
    time_zone: 'Asia/Tokyo',
  });
  return `/v1/schedules/${name}`;
}

withBrowser('schedules and history', () => {
  beforeAll(async () => {
    dashboard = await createDashboardHarness();
    sam = await createAgent(dashboard, 'sam');
    await sam.call('PUT', '/v1/queues/cards', { delivery: 'pull', concurrency: 8 });
    ({ page } = await dashboard.person({ subject: 'anna' }));
  });
  afterAll(() => dashboard.close());

  test('an edit shows the next five runs, keeps all other settings, and can be set back', async () => {
    const url = await addSchedule('edited');
    await open('schedules?edit=edited');
    await field('When').fill('30 7 * * 1');
    await see('Every day at 03:00 → Every Monday at 07:30');
    await page.getByLabel('Next runs').getByText('07:30').first().waitFor();
    const runs = await page.getByLabel('Next runs').getByRole('listitem').allTextContents();
    expect(runs.filter((run) => /^Mon .* 07:30 GMT\+9$/.test(run))).toHaveLength(5);
    await sam.call('PATCH', url, { priority: 'high' });
    await press('Save');
    await see('edited saved.');
    expect(await sam.call('GET', url)).toMatchObject({
      ...JOB,
      cron: '30 7 * * 1',
      priority: 'high',
    });
    await open('history');
    await press('Revert');
    await confirm('Revert');
    await see('The change to edited was reverted.');
    expect(await sam.call('GET', url)).toMatchObject({
      ...JOB,
      cron: '0 3 * * *',
      priority: 'high',
    });
  });

  test('a new schedule does not replace another one, and errors keep the input', async () => {
    const url = await addSchedule('taken');
    await open('schedules?new=1');
    await field('Name').fill('taken');
    await field('Queue').fill('cards');
    await field('Job type').fill('card.cut');
    await press('Create schedule');
    await see('taken already exists');
    expect(await sam.call('GET', url)).toMatchObject(JOB);
    await field('Name').fill('free');
    await field('When').fill('0 25 * * *');
    await press('Create schedule');
    await page.getByRole('alert').getByText('invalid hour').waitFor();
    await press('Hourly');
    await press('Create schedule');
    await see('free saved.');
    expect(await sam.call('GET', '/v1/schedules/free')).toMatchObject({
      cron: '0 * * * *',
      type: 'card.cut',
    });
  });

  test('a schedule runs now with all its options, and can be deleted', async () => {
    const url = await addSchedule('once');
    await open('schedules?edit=once');
    await press('Run now');
    await confirm('Add the job');
    await page.waitForURL('**/jobs/*');
    expect(await dashboard.worker.job(page.url().slice(-36))).toMatchObject(JOB);
    await page.goBack();
    await press('Delete');
    await confirm('Delete the schedule');
    await see('once deleted.');
    await expect(sam.call('GET', url)).rejects.toThrow('404');
  });

  test('the history marks the last visit, holds new changes back, and only sets back a current value', async () => {
    const setLimit = (limit: number) => sam.call('PUT', '/v1/queues/cards', { concurrency: limit });
    await open('history');
    await see('sam changed cards');
    await open('outbox');
    await setLimit(12);
    await page.getByRole('link', { name: 'History' }).click();
    await see('1 change since your last visit');
    await see('You were last here');
    await setLimit(20);
    await see('Show new changes');
    expect(await page.locator('.log li').first().innerText()).toContain('Jobs at once 8 → 12');
    await press('Revert');
    await confirm('Revert');
    await see('changed again');
    await confirm('Cancel');
    await press('Show new changes');
    await see('Jobs at once 12 → 20');
    await press('Revert');
    await confirm('Revert');
    await see(/You changed cards.*20 → 12/);
  });

  test('the history shows who has changed a limit', async () => {
    await dashboard.deployment.database.pool.query(
      `select leasehold.set_limit('plan', 'acme', '{"units": 5, "per_ms": 60000}', '{}', 'ada')`,
    );
    await open('history');
    await see('ada set the limit "plan" of "acme"');
    expect(await page.locator('.log li').first().innerText()).toMatch(
      /Per As declared → 1 min.*Units As declared → 5/s,
    );
  });

  test('a person sees the time that is left for a job, and keeps it longer', async () => {
    await sam.call('POST', '/v1/jobs', JOB);
    await (await sam.claim('cards')).ask('Which paper?');
    await dashboard.deployment.database.pool.query(
      `select from leasehold.claim_as_person('anna', gen_random_uuid(), p_lease_seconds => 900)`,
    );
    await open('needs-a-person');
    await see(/Yours for 1\d\smin/);
    await field('Your answer').fill('Matte');
    await press('Keep longer');
    await see(/Yours for (5\d\smin|1\sh)/);
    expect(await field('Your answer').inputValue()).toBe('Matte');
  });

  test('a person who may only read sees no action', async () => {
    const reader = await dashboard.person({ subject: 'ben', scopes: ['read'] });
    const signs = {
      'schedules?edit=taken': 'Time zone',
      history: 'Jobs at once',
      'needs-a-person': 'Which paper?',
    };
    for (const [path, sign] of Object.entries(signs)) {
      await reader.page.goto(`/dashboard/${path}`);
      await reader.page.getByText(sign).first().waitFor();
      const actions = reader.page.getByRole('button', {
        name: /Save|Delete|Pause|Run now|Revert|Take|Send|Assign/,
      });
      expect(await actions.allTextContents()).toEqual([]);
    }
  });
});
