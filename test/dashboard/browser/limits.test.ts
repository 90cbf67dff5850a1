/** The page of limits. */
import { afterAll, beforeAll, expect, test } from 'vitest';

import { uuidv7 } from 'uuidv7';
import { createAgent } from './support/agent.ts';
import { axeFaults } from './support/axe.ts';
import { withBrowser } from './support/chromium.ts';
import { createDashboardHarness } from './support/dashboard-harness.ts';
import type { DashboardHarness } from './support/dashboard-harness.ts';

let dashboard: DashboardHarness;

withBrowser('limits', () => {
  beforeAll(async () => {
    dashboard = await createDashboardHarness();
  });
  afterAll(() => dashboard.close());

  test('it shows use, a pause, a debt and a wait list, and sets and resets own values', async () => {
    const { pool } = dashboard.deployment.database;
    await pool.query(`
      insert into leasehold.limits values ('llm', 90000, 3600000, null, null), ('plan', null, null, null, 1);
      insert into leasehold.limit_keys (id, used, used_at, paused_until, debt)
      values ('llm:large', 61000, now() + '10 min', null, 0), ('plan:acme', 0, now(), now() + '1 h', 0), ('llm:small', 0, now(), null, 80000);
      select leasehold.configure_queue('reports', '{"key_mode": "fair", "key_concurrency": 2}', 'sam')`);
    const job = {
      queue: 'reports',
      type: 'report',
      ordering_key: 'acme',
      limits: [{ key_id: 'plan:acme', cost: 1 }],
    };
    const added = [1, 2, 3].map(() => ({ ...job, id: uuidv7() }));
    await pool.query(`select leasehold.enqueue_batch($1, 'sam')`, [JSON.stringify(added)]);
    const { page } = await dashboard.person({ subject: 'anna' });
    const see = (text: string) => page.getByText(text).first().waitFor();
    const follow = (name: string) => page.getByRole('link', { name, exact: true }).first().click();
    const press = (name: string) => page.getByRole('button', { name, exact: true }).click();

    await see('3 jobs are waiting for a limit.');
    await see('3 now');
    await follow('Throttled');
    await see('Jobs are waiting for 1 limit.');
    await see('61,000 of 90,000 per 1 h');
    await see('Paused by a RetryAfter');
    await follow('acme');
    await see('3 waiting.');
    expect(await page.locator(`a[href$="${added[0]?.id}"]`).count()).toBe(1);
    await page.getByLabel('Concurrency').fill('10');
    await press('Save');
    await see('Override: 10 at once');
    await see('runs only 2 per tenant');

    await page.getByText('Overrides and other keys').last().click();
    await page.getByLabel('Key of plan').fill('acme');
    await press('Open');
    await see('Reset clears');
    expect(await axeFaults(page)).toEqual([]);
    await press('Reset');
    await see('acme now allows 1 at once.');
    await see('No keys have overrides.');

    const debt = page.getByRole('row', { name: /small.*A debt of [\d,]+ units takes/ });
    const readSmall = async () =>
      (await pool.query(`select leasehold.get_limit('llm', 'small') as key`)).rows[0].key;
    for (const [units, notice] of [
      [undefined, 'Nothing was changed.'],
      ['70000', 'small now allows 70,000'],
      ['', 'small now allows 90,000'],
    ] as const) {
      await debt.getByRole('link').click();
      await see('Reset clears');
      if (units !== undefined) await page.getByLabel('Units').fill(units);
      await press('Save');
      await see(notice);
    }
    expect(await readSmall()).toMatchObject({ own: null, debt: expect.toSatisfy((n) => n > 0) });
    await debt.getByRole('link').click();
    await press('Reset');
    await debt.waitFor({ state: 'detached' });

    await follow('large');
    await see('Reset clears');
    await page.getByLabel('Units').fill('50000');
    await press('Save');
    await see('At its limit of 50,000 per 1 h');
    await see('61,000 used.');

    await follow('Jobs');
    const row = page.getByRole('row', { name: 'Waiting for the limit' }).first();
    expect(await row.locator('.state').innerText()).toBe('Waiting');
    await page.goto(`/dashboard/jobs/${added[2]?.id}`);
    await see('A RetryAfter has paused the limit for another');
    await see('This job is number 3 in line.');
  });

  test('it names the tenants that fairShare or the limit of a queue holds back', async () => {
    const agent = await createAgent(dashboard, 'agent');
    const fill = async (queue: string, settings: object, keys: string[]) => {
      await agent.call('PUT', `/v1/queues/${queue}`, { delivery: 'pull', ...settings });
      const jobs = keys.map((key) => ({ queue, type: queue, payload: {}, ordering_key: key }));
      await agent.call('POST', '/v1/jobs/batch', { jobs });
      await agent.claim(queue);
    };
    await fill('ordered', {}, ['ada', 'ada']);
    await fill('fair', { key_mode: 'fair', key_concurrency: 1 }, [
      'zed',
      'zed',
      'zed',
      'bo',
      'bo',
      'cy',
    ]);
    const { page } = await dashboard.person();
    const rowsOf = (queue: string) =>
      page.getByRole('region', { name: `Queue ${queue}` }).locator('tbody tr');
    await page.getByRole('link', { name: 'Limits', exact: true }).first().click();
    await rowsOf('fair').first().waitFor();
    expect(await rowsOf('fair').allInnerTexts()).toEqual([
      'zed\tfairShare: 1 job at once per tenant\t2',
      'bo\tfairShare: 1 job at once per tenant\t1',
    ]);
    await fill('full', { concurrency: 1 }, ['dee', 'eve']);
    await rowsOf('full').first().waitFor();
    expect(await rowsOf('full').allInnerTexts()).toEqual(['eve\tThe queue’s concurrency limit\t1']);
    expect(await rowsOf('ordered').count()).toBe(0);
  });
});
