/** The ten daily tasks of an operator. Each starts on the overview. The test prints how many clicks or keys it took. */
import type { Page } from 'playwright-core';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { createBoardHarness, type BoardHarness, type Person } from './support/board-harness.ts';
import { withBrowser } from './support/chromium.ts';
import { withKeyboard, withMouse, type Operator } from './support/operator.ts';
import { fillBoard, type SampleBoard } from './support/sample-board.ts';

let board: BoardHarness;
let sample: SampleBoard;
let page: Page;

const TASKS: readonly (readonly [
  title: string,
  maxClicks: number,
  run: (maria: Operator) => Promise<void>,
])[] = [
  [
    'O.2 task 1: see why the job of customer cus_4711 failed',
    2,
    async (maria) => {
      await find(maria, 'cus_4711');
      await see('The gateway rejected the API key (401)');
    },
  ],
  [
    'O.1 task 2: retry all jobs with one error',
    3,
    async (maria) => {
      await maria.use(menu('Errors'));
      await maria.use(button('Retry 28'));
      await maria.type(dialog().getByLabel('What changed?'), 'New key');
      await confirm(maria, 'Retry 28 jobs');
      const { rows } = await board.deployment.database.pool.query(
        `select lane = 8 as dead, type, count(*)::int from leasehold.job_state s join leasehold.jobs on id = job_id
       where type like 'payment.%' group by 1, 2 order by 1`,
      );
      expect(rows).toEqual([
        { dead: false, type: 'payment.refund', count: 28 },
        { dead: true, type: 'payment.capture', count: 6 },
      ]);
    },
  ],
  [
    'S2.6 task 3: pause a queue',
    5,
    async (maria) => {
      await maria.use(button('Pause crm-sync'));
      await maria.type(dialog().getByLabel('Reason'), 'CRM is down');
      await confirm(maria, 'Pause crm-sync');
      expect(await read('queues/crm-sync')).toMatchObject({
        paused: { by: 'maria', reason: 'CRM is down' },
      });
    },
  ],
  ['O.2 task 4: find a job by its short id', 2, (maria) => find(maria, sample.dead.slice(-8))],
  ['O.2 task 4: find a job by a tag', 2, (maria) => find(maria, 'shop-oslo')],
  ['O.2 task 4: find a job by a payload value', 2, (maria) => find(maria, 'customer_id:cus_4711')],
  [
    'O.3 task 5: see throughput and latency of a queue for 24 hours',
    5,
    async (maria) => {
      await maria.use(
        page.getByRole('main').getByRole('link', { name: 'images', exact: true }).first(),
      );
      await page.getByRole('heading', { level: 1, name: 'images' }).waitFor();
      const { total } = (await read('stats?range=24h&queue=images')) as { total: { done: number } };
      expect(total.done).toBeGreaterThan(100);
      const lanes = page.locator('.lane');
      await lanes.getByText(String(total.done), { exact: true }).waitFor();
      for (const hasText of [/Wait.*\d\sm?s/, /Run.*\d\sm?s/])
        await lanes.filter({ hasText }).waitFor();
    },
  ],
  [
    'O.4 task 6: take and answer a question',
    3,
    async (maria) => {
      await maria.use(menu('Needs a person'));
      await maria.use(page.getByRole('radio', { name: 'Refund 856 €' }));
      await maria.use(button('Send “Refund 856 €”'));
      await page.getByText('Answer sent.').waitFor();
      const { steps } = await board.worker.job(sample.order);
      expect(await read(`jobs/${steps.at(-1)?.question_id}`)).toMatchObject({
        result: 'Refund 856 €',
        finished_by: 'maria',
      });
    },
  ],
  [
    'O.4 task 7: move a delayed job',
    5,
    async (maria) => {
      const day = new Date(Date.now() + 3 * 86_400_000).toISOString().slice(0, 10);
      await find(maria, 'reminder', sample.delayed, 'email.reminder');
      await maria.use(button('Reschedule'));
      await maria.type(dialog().getByLabel('Run at'), day.replace(/(\d+)-(\d+)-(\d+)/, '$2$3$1'));
      await confirm(maria, 'Reschedule the job');
      expect((await board.worker.job(sample.delayed)).run_at).toContain(day);
    },
  ],
  [
    'O.4 task 8: change a schedule',
    5,
    async (maria) => {
      await maria.use(menu('Schedules'));
      await maria.use(link('nightly-invoices'));
      await maria.type(field('When'), '0 4 * * *');
      await maria.use(button('Save'));
      await page.getByText('nightly-invoices saved.').waitFor();
      expect(await read('schedules/nightly-invoices')).toMatchObject({
        cron: '0 4 * * *',
        payload: { scope: 'all' },
      });
    },
  ],
  [
    'O.4 task 8: create a schedule',
    5,
    async (maria) => {
      await maria.use(menu('Schedules'));
      await maria.use(link('New schedule'));
      await maria.type(field('Name'), 'digest\t0 8 * * *');
      await maria.type(field('Queue'), 'emails\temail.digest');
      await maria.use(button('Create schedule'));
      await link('digest').waitFor();
      expect(await read('schedules/digest')).toMatchObject({
        cron: '0 8 * * *',
        queue: 'emails',
        type: 'email.digest',
      });
    },
  ],
  [
    'O.4 task 9: add a job by hand',
    5,
    async (maria) => {
      await maria.use(link('New job'));
      await maria.type(field('Queue'), 'emails');
      await maria.type(field('Job type'), 'email.test');
      expect(await addJob(maria)).toMatchObject({
        queue: 'emails',
        type: 'email.test',
        payload: { n: 1 },
      });
    },
  ],
  [
    'O.4 task 9: run a job again with another payload',
    5,
    async (maria) => {
      await find(maria, 'cus_4711');
      await maria.use(link('Run as new job'));
      expect(await addJob(maria)).toMatchObject({
        type: 'payment.refund',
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
      await see(/sam@acme.test paused exports.*Warehouse upgrade/);
      await see('Jobs at once 40 → 4');
      await see('Every Monday at 09:00 → Every Monday at 07:30');
    },
  ],
];

withBrowser('the ten daily tasks', () => {
  describe.each([
    ['clicks', withMouse],
    ['keys', withKeyboard],
  ] as const)('with %s', (unit, operatorOf) => {
    const report: string[] = [];
    let person: Person;
    beforeAll(async () => {
      board = await createBoardHarness();
      sample = await fillBoard(board);
      person = await board.person({ subject: 'maria' }, { locale: 'en-US', timezoneId: 'UTC' });
      ({ page } = person);
    });
    afterAll(async () => {
      process.stdout.write(`${report.join('\n')}\n`);
      await board.close();
    });

    test.each(TASKS)('%s', async (title, maxClicks, run) => {
      await page.goto('/board');
      await page.getByRole('slider', { name: /^Last / }).waitFor();
      const maria = operatorOf(page);
      await run(maria);
      report.push(`${String(maria.count()).padStart(3)} ${unit}  ${title}`);
      expect(maria.count()).toBeLessThanOrEqual(unit === 'clicks' ? maxClicks : Infinity);
      // The form for a new schedule checks that the name is free, and the browser logs that 404.
      expect(person.complaints.filter((text) => !text.includes('404'))).toEqual([]);
    });
  });
});

const button = (name: string) => page.getByRole('button', { name });
const link = (name: string) => page.getByRole('link', { name });
const menu = (name: string) => page.getByRole('navigation').getByRole('link', { name });
const field = (name: string) => page.getByLabel(name, { exact: true }).and(page.locator('.input'));
const dialog = () => page.getByRole('dialog');
const see = (text: string | RegExp) => page.getByRole('main').getByText(text).first().waitFor();

async function read(path: string): Promise<unknown> {
  return await (await board.worker.request(`/v1/${path}`)).json();
}

async function find(
  maria: Operator,
  text: string,
  id = sample.dead,
  type = 'payment.refund',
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
