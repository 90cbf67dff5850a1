/**
 * The daily tasks of an operator, on a day at the shop. Each starts on the overview. The test prints how many clicks or keys it
 * took. screens.test.ts checks the same pages with axe.
 */
import type { Page } from 'playwright-core';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { createAgent, type Agent } from './support/agent.ts';
import { axeFaults } from './support/axe.ts';
import {
  createDashboardHarness,
  type Person,
  type ShopHarness,
} from './support/dashboard-harness.ts';
import { withBrowser } from './support/chromium.ts';
import { withKeyboard, withMouse, type Operator } from './support/operator.ts';
import { letTimePass, runShopDay, type JobName, type ShopDay } from './support/shop-day.ts';

let dashboard: ShopHarness;
let day: ShopDay;
let api: Agent;
let page: Page;

/** A job that does not start, its type, and what its page says. */
const CAUSES: readonly (readonly [JobName, string, RegExp])[] = [
  ['paused', 'report.export', /paused/],
  ['limited', 'video.export', /limit of 2/],
  ['throttled', 'sms.send', /rate limit/],
  ['blocked', 'crm.sync', /earlier job with the key acc_7.*dead/],
  ['misspelt', 'crm.snyc', /No worker had a handler/],
];

const TASKS: readonly (readonly [
  title: string,
  maxClicks: number,
  run: (maria: Operator) => Promise<void>,
])[] = [
  [
    'task 1: see why the job of customer cus_4711 failed, and how many failed like it',
    2,
    async (maria) => {
      await find(maria, 'cus_4711');
      await see(/Gateway answered 401 to req_/);
      await link('27 other jobs').waitFor();
    },
  ],
  [
    'ids, amounts and addresses do not split a group, and different errors do not share one',
    1,
    async (maria) => {
      expect(
        await select(`select count(distinct error ->> 'message')::int ${DEAD_PAYMENTS}`),
      ).toEqual([28 + 5 + 1]);
      await maria.use(menu('Errors'));
      await see('44 jobs are dead for 5 reasons.');
      for (const [hasText, count] of [
        ['Gateway answered 401', 28],
        ['was declined for', 5],
        ['Cannot read properties of undefined', 3],
      ] as const) {
        await group(hasText)
          .getByRole('button', { name: `Retry ${count}` })
          .waitFor();
      }
    },
  ],
  [
    'task 2: retry exactly the 28 jobs that the gateway rejected',
    3,
    async (maria) => {
      const rejected = `select job_id ${DEAD_PAYMENTS} and error ->> 'message' like 'Gateway%' order by 1`;
      const ids = await select(rejected);
      expect(ids).toHaveLength(28);
      await maria.use(menu('Errors'));
      await maria.use(button('Retry 28'));
      await maria.type(dialog().getByLabel('What changed?'), 'New key');
      await confirm(maria, 'Retry 28 jobs');
      expect(
        await select(`select job_id from leasehold.job_events where type = 'retried' order by 1`),
      ).toEqual(ids);
      // The key is still wrong, so the worker fails them again.
      await expect.poll(() => select(rejected), { timeout: 20_000 }).toEqual(ids);
    },
  ],
  [
    'S2.6 task 3: pause a failing queue',
    5,
    async (maria) => {
      await maria.use(button('Pause payment.charge'));
      await maria.type(dialog().getByLabel('Reason'), 'Wrong key');
      await confirm(maria, 'Pause payment.charge');
      expect(await read('queues/payment.charge')).toMatchObject({
        paused: { by: 'maria', reason: 'Wrong key' },
      });
    },
  ],
  ['task 4: find a job by its short id', 2, (maria) => find(maria, day.jobs.dead.slice(-8))],
  ['task 4: find a job by a tag', 2, (maria) => find(maria, 'shop-oslo')],
  ['task 4: find a job by a payload value', 2, (maria) => find(maria, 'customer_id:cus_4711')],
  [
    'task 4: find a job by words of its error',
    2,
    (maria) => find(maria, 'fetch failed', day.jobs.unreachable, 'crm.sync'),
  ],
  [
    'task 5: see throughput and latency of a queue for 24 hours',
    5,
    async (maria) => {
      await maria.use(
        page.getByRole('main').getByRole('link', { name: 'email', exact: true }).first(),
      );
      await page.getByRole('heading', { level: 1, name: 'email' }).waitFor();
      const { total } = (await read('stats?range=24h&queue=email')) as { total: { done: number } };
      expect(total.done).toBeGreaterThan(100);
      const lanes = page.locator('.lane');
      await lanes.getByText(String(total.done), { exact: true }).waitFor();
      for (const hasText of [/Wait.*\d\sm?s/, /Run.*\d\sm?s/])
        await lanes.filter({ hasText }).waitFor();
    },
  ],
  [
    'task 6: take and answer a question',
    3,
    async (maria) => {
      await maria.use(menu('Needs a person'));
      await maria.use(page.getByRole('radio', { name: 'Refund 856 €' }));
      await maria.use(button('Send “Refund 856 €”'));
      await page.getByText('Answer sent.').waitFor();
      const { steps } = await dashboard.worker.job(day.jobs.order);
      const question = steps.find(({ name }) => name === 'approve');
      expect(await read(`jobs/${question?.question_id}`)).toMatchObject({
        result: 'Refund 856 €',
        finished_by: 'maria',
      });
    },
  ],
  [
    'task 7: move a delayed job',
    5,
    async (maria) => {
      const date = new Date(Date.now() + 3 * 86_400_000).toISOString().slice(0, 10);
      await find(maria, 'reminder', day.jobs.delayed, 'email.receipt');
      await maria.use(button('Reschedule'));
      await maria.type(dialog().getByLabel('Run at'), date.replace(/(\d+)-(\d+)-(\d+)/, '$2$3$1'));
      await confirm(maria, 'Reschedule the job');
      expect((await dashboard.worker.job(day.jobs.delayed)).run_at).toContain(date);
    },
  ],
  [
    'task 8: change a schedule',
    5,
    async (maria) => {
      await maria.use(menu('Schedules'));
      await maria.use(link('morning-digest'));
      await maria.type(field('When'), '0 4 * * *');
      await maria.use(button('Save'));
      await page.getByText('morning-digest saved.').waitFor();
      expect(await read('schedules/morning-digest')).toMatchObject({
        cron: '0 4 * * *',
        payload: { name: 'morning-digest' },
      });
    },
  ],
  [
    'task 8: create a schedule',
    5,
    async (maria) => {
      await maria.use(menu('Schedules'));
      await maria.use(link('New schedule'));
      await maria.type(field('Name'), 'evening\t0 8 * * *');
      await maria.type(field('Queue'), 'email\temail.digest');
      await maria.use(button('Create schedule'));
      await link('evening').waitFor();
      expect(await read('schedules/evening')).toMatchObject({
        cron: '0 8 * * *',
        queue: 'email',
        type: 'email.digest',
      });
    },
  ],
  [
    'task 9: add a job by hand',
    5,
    async (maria) => {
      await maria.use(link('New job'));
      await maria.type(field('Queue'), 'email');
      await maria.type(field('Job type'), 'email.send');
      expect(await addJob(maria)).toMatchObject({
        queue: 'email',
        type: 'email.send',
        payload: { n: 1 },
      });
    },
  ],
  [
    'task 9: run a job again with another payload',
    5,
    async (maria) => {
      await find(maria, 'cus_4711');
      await maria.use(link('Copy and edit'));
      expect(await addJob(maria)).toMatchObject({
        type: 'payment.charge',
        tags: ['shop-oslo'],
        payload: { n: 1 },
      });
    },
  ],
  [
    'S2.6 task 10: see who paused a queue, and what changed since yesterday',
    5,
    async (maria) => {
      await see('Warehouse upgrade');
      await maria.use(menu('History'));
      await see(/sam@acme.test paused report.export.*Warehouse upgrade/);
      await see('Jobs at once 8 → 2');
      await see('Every Monday at 09:00 → Every Monday at 07:30');
    },
  ],
  [
    'task 12: read a stack trace, with the frames of the app in view',
    2,
    async (maria) => {
      await find(maria, 'cus_4711');
      const trace = await page.getByRole('region', { name: 'Error' }).innerText();
      expect(trace).toMatch(/Gateway answered 401.*\n+\s*at chargeCard \(.*shop\.ts:\d+/);
      expect(trace).not.toContain('node_modules');
    },
  ],
  [
    'task 12: see the cause of "fetch failed"',
    2,
    async (maria) => {
      await find(maria, day.jobs.unreachable, day.jobs.unreachable, 'crm.sync');
      await see(/Caused by:.*ECONNREFUSED/);
    },
  ],
  [
    'task 13: see which workers and versions ran lately',
    1,
    async (maria) => {
      await maria.use(menu('Workers'));
      await page.getByRole('heading', { level: 1, name: 'Workers' }).waitFor();
      const names = await select<string>(
        `select distinct actor from leasehold.job_events where type = 'claimed' and actor like '%@1._.0'`,
      );
      expect(names).toHaveLength(2);
      for (const [hasText = '', version = ''] of names.map((name) => name.split('@'))) {
        await page.getByRole('row').filter({ hasText }).filter({ hasText: version }).waitFor();
      }
    },
  ],
  ...CAUSES.map(
    ([name, type, cause]) =>
      [
        `task 14: see why a job does not start: ${name}`,
        2,
        async (maria: Operator) => {
          await find(maria, day.jobs[name].slice(-8), day.jobs[name], type);
          await page.locator('.answer').getByText(cause).first().waitFor();
        },
      ] as const,
  ),
  [
    'task 15: see the deployment in the chart, and the error that it brought',
    1,
    async (maria) => {
      await page.getByRole('slider').getByText('1.5.0').waitFor();
      await maria.use(menu('Errors'));
      await group('de_DE').or(group('locale')).getByText('New', { exact: true }).waitFor();
      expect(await group('was declined for').getByText('New', { exact: true }).count()).toBe(0);
    },
  ],
];

withBrowser('the daily tasks', () => {
  describe.each([
    ['clicks', withMouse],
    ['keys', withKeyboard],
  ] as const)('with %s', (unit, operatorOf) => {
    const report: string[] = [];
    let person: Person;
    beforeAll(async () => {
      dashboard = await createDashboardHarness({ role: 'web' });
      day = await runShopDay(dashboard);
      api = await createAgent(dashboard, 'tester');
      person = await dashboard.person({ subject: 'maria' }, { locale: 'en-US', timezoneId: 'UTC' });
      ({ page } = person);
    }, 120_000);
    afterAll(async () => {
      process.stdout.write(`${report.join('\n')}\n`);
      await dashboard.close();
    });

    test.each(TASKS)('%s', async (title, maxClicks, run) => {
      await page.goto('/dashboard');
      await page.getByRole('slider', { name: /^Last / }).waitFor();
      const maria = operatorOf(page);
      await run(maria);
      report.push(`${String(maria.count()).padStart(3)} ${unit}  ${title}`);
      expect(maria.count()).toBeLessThanOrEqual(unit === 'clicks' ? maxClicks : Infinity);
      // The form for a new schedule checks that the name is free, and the browser logs that 404.
      expect(person.complaints.filter((text) => !text.includes('404'))).toEqual([]);
    });

    test('with the worker stopped, the headline says that no job has started', async () => {
      const headline = page.locator('.answer');
      await page.goto('/dashboard');
      await headline.getByText('need attention').waitFor();
      expect(await headline.innerText()).not.toContain('No job has started');
      await day.worker.stop();
      // The worker has declined it, so it may be due only in a few seconds. Its queue would have the shortest silence.
      await api.call('POST', '/v1/jobs/cancel', { job: day.jobs.misspelt });
      await api.call('POST', '/v1/jobs', { type: 'email.send', queue: 'email', payload: {} });
      await letTimePass(dashboard, '10 minutes');
      await page.reload();
      await expect
        .poll(() => headline.innerText(), { timeout: 10_000 })
        .toMatch(/need attention\.\s+Critical: No job has started for \d\d\smin/);
      expect(await page.getByText('Keeping up').count()).toBe(0);
      expect(await axeFaults(page)).toEqual([]);
      // The headline names the longest silence, which includes the earlier tasks. That of the new job is exact.
      await page.goto('/dashboard/queues/email');
      await headline.getByText(/^No job has started for 10\smin in email/).waitFor();
    });
  });
});

const DEAD_PAYMENTS = `from leasehold.dead_jobs where queue = 'payment.charge'`;
const group = (hasText: string) => page.locator('.group').filter({ hasText });

const button = (name: string) => page.getByRole('button', { name });
const link = (name: string) => page.getByRole('link', { name });
const menu = (name: string) => page.getByRole('navigation').getByRole('link', { name });
const field = (name: string) => page.getByLabel(name, { exact: true }).and(page.locator('.input'));
const dialog = () => page.getByRole('dialog');
const see = (text: string | RegExp) => page.getByRole('main').getByText(text).first().waitFor();

const read = (path: string): Promise<unknown> => api.call('GET', `/v1/${path}`);

/** Asks the database, and returns the first column. */
async function select<Value>(text: string): Promise<Value[]> {
  const { rows } = await dashboard.shop.database.pool.query<[Value]>({ text, rowMode: 'array' });
  return rows.map(([value]) => value);
}

async function find(
  maria: Operator,
  text: string,
  id = day.jobs.dead,
  type = 'payment.charge',
): Promise<void> {
  await maria.use(button('Search or jump to'));
  await maria.type(page.getByRole('combobox', { name: 'Search' }), text);
  await maria.use(page.getByRole('option', { name: type }).first());
  await page.waitForURL(`**/jobs/${id}`);
  await page.getByRole('heading', { level: 1, name: type }).waitFor();
}

async function confirm(maria: Operator, name: string): Promise<void> {
  await maria.use(dialog().getByRole('button', { name }));
  await dialog().waitFor({ state: 'hidden' });
}

async function addJob(maria: Operator): Promise<unknown> {
  await maria.type(field('Payload'), '{"n": 1}');
  await maria.use(button('Add job'));
  await page.waitForURL('**/jobs/*');
  return await read(`jobs/${page.url().slice(-36)}`);
}
