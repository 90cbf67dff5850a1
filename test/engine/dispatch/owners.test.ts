/** Apps that share a database: who runs a job type, and what a deploy says about work that it can't do. */
import { beforeEach, describe, expect, onTestFinished, test } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import type { Job } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import type { NodeOptions } from '../../../functions/package/node.ts';
import { readProblems } from '../../../shared/health/problems.ts';
import { advanceClock, NO_GRACE } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { createFunctionApp } from '../../support/function-app.ts';
import { FAR_DAY } from '../schedules/support/far-day.ts';

const db = await useDatabase();
const { pool, sql } = db;
let ran: string[];
let warnings: Record<string, unknown>[];
beforeEach(() => {
  [ran, warnings] = [[], []];
});

const warn = (event: string, fields?: object) => void warnings.push({ event, ...fields });
const common = {
  database: pool,
  logger: { info: () => undefined, warn, error: warn },
  ...NO_GRACE,
};
const getLogged = (event: string) => warnings.filter((line) => line['event'] === event);
const job = (app: string, type: string, options?: object): Job =>
  defineJob({ type, run: () => void ran.push(`${app} ${type}`), ...options });
const deploy = (name: string, jobs: Job[], options?: Partial<NodeOptions>) =>
  leasehold({ ...common, ...(name && { name }), jobs, ...options });
/** An app with `mail`, and with a type of its own. */
const withMail = (name: string, options?: object) =>
  deploy(name, [job(name, 'mail', options), job(name, `own-${name}x`)]);
const mail = defineJob({ type: 'mail' });
const addMail = () => deploy('web', [job('web', 'mail')]).enqueue(mail);
const pass = (time: Parameters<typeof advanceClock>[1]) => advanceClock(pool, time);
const getConflicts = async () =>
  (await readProblems(sql)).problems.filter(({ kind }) => kind === 'app_conflict');
const getStored = async () =>
  (
    await pool.query<typeof FIRST>(
      'select cron, concurrency from leasehold.schedules s join leasehold.queues q on q.name = s.queue',
    )
  ).rows;
const FIRST = { cron: `0 1 ${FAR_DAY} *`, concurrency: 1 };
const SECOND = { cron: `0 2 ${FAR_DAY} *`, concurrency: 2 };

describe('a second app with the same type', () => {
  test.each(['shop', ''])(
    'leaves its jobs, schedule and limits to the app "%s", and says so',
    async (name) => {
      await withMail(name, FIRST).runDue();
      const office = withMail('office', SECOND);
      await addMail();
      await office.enqueue(defineJob({ type: 'own-officex' }));
      expect(await office.runDue()).toMatchObject({ succeeded: 1, failed: 0 });
      await pass('1 s');
      await office.runDue();
      expect(await getStored()).toEqual([FIRST]);
      expect(getLogged('app_conflict')).toMatchObject([
        { type: 'mail', owner: name },
        { schedule: 'mail' },
      ]);
      expect(await getConflicts()).toMatchObject([{ queue: 'mail' }]);
      await withMail(name, FIRST).runDue();
      expect(ran).toEqual(['office own-officex', `${name} mail`]);

      await pass('4 min');
      await deploy('office', [mail]).runDue();
      expect(await getConflicts()).toEqual([]);
      expect(await getStored()).toEqual([FIRST]);
    },
  );

  test(
    'claims nothing in any cold function, while the owner has been idle for hours',
    { tags: 'slow' },
    async () => {
      await withMail('shop').runDue();
      await pass('12 h');
      for (let start = 0; start < 2; start += 1) {
        const { jobs, idle } = createFunctionApp({
          ...common,
          name: 'office',
          jobs: [job('office', 'mail')],
          maxDuration: 15,
        });
        await jobs.enqueue(mail);
        await idle();
      }
      expect(await withMail('shop').runDue()).toMatchObject({ succeeded: 2 });
    },
  );

  test('wakes when the owner has missed its sweep, and gives all back if it returns', async () => {
    const [shop, office] = [withMail('shop', FIRST), withMail('office', SECOND)];
    await shop.runDue();
    await addMail();
    await office.runDue();
    const { rows } = await pool.query(
      `select round(extract(epoch from leasehold.next_wake('[]') - max(seen_at)) / 60)::int as minutes from leasehold.code_versions`,
    );
    expect(rows).toEqual([{ minutes: 63 }]);
    await pass('62 min');
    expect(await office.runDue()).toMatchObject({ succeeded: 0 });
    await pass('2 min');
    expect(await office.runDue()).toMatchObject({ succeeded: 1 });
    expect(await getStored()).toEqual([SECOND]);
    await shop.runDue();
    await addMail();
    expect(await office.runDue()).toMatchObject({ succeeded: 0 });
    expect(await getStored()).toEqual([FIRST]);
  });

  test(
    'gets it neither by a restart nor by a deploy of the owner, until one drops the type',
    { tags: 'slow' },
    async () => {
      const office = withMail('office');
      const running = await withMail('shop').start({ pollInterval: false });
      await office.runDue();
      await pass('10 min');
      await running.stop();
      await addMail();
      await office.runDue();
      await withMail('shop', FIRST).runDue();
      await pass('10 min');
      await addMail();
      await office.runDue();
      expect(ran).toEqual(['shop mail']);
      await deploy('shop', []).runDue();
      await office.runDue();
      expect(ran).toEqual(['shop mail', 'office mail']);
    },
  );

  test('runs its other types of that queue, and spends no rate on what it declines', async () => {
    const rate = { jobs: 2, per: '1 h' };
    const shop = withMail('shop', { rateLimit: rate, fairShare: () => 'ada' });
    await shop.runDue();
    const fax = job('office', 'fax', { queue: 'mail' });
    const office = deploy('office', [job('office', 'mail'), fax]);
    await office.enqueue(fax, undefined as never, { orderingKey: 'ada' });
    await office.runDue();
    for (let count = 0; count < 3; count += 1)
      await office.enqueue(mail, undefined, { orderingKey: 'ada' });
    expect(await office.runDue()).toMatchObject({ succeeded: 0, failed: 3 });
    await pass('10 s');
    await shop.runDue();
    expect(ran).toEqual(['office fax', 'shop mail']);
    expect(getLogged('handler_missing')).toMatchObject([{ queue: 'mail', types: 'fax' }]);
  });
});

test('workers of one app with different queues share its types', async () => {
  const running = await withMail('shop').start({ queues: { 'own-shopx': 1 } });
  onTestFinished(() => running.stop());
  await addMail();
  await withMail('shop', FIRST).runDue();
  expect([ran, warnings]).toEqual([['shop mail'], []]);
});

describe('a renamed app', () => {
  const named = (name: string, options: object = FIRST) =>
    deploy(name, [job(name, 'mail', options)]);

  test(
    'takes over when the last old process stops, although it does not poll',
    { tags: 'slow' },
    async () => {
      const old = await named('shop').start();
      const store = named('store');
      const running = await store.start({ pollInterval: false });
      onTestFinished(() => running.stop());
      await old.stop();
      await store.result(await addMail());
      expect(ran).toEqual(['store mail']);
    },
  );

  test('takes over from functions after 3 minutes without an alert, and can delete their schedule', async () => {
    await named('shop').runDue();
    await addMail();
    expect(await named('store').runDue()).toMatchObject({ succeeded: 0 });
    await pass('181 s');
    expect(await getConflicts()).toEqual([]);
    expect(await named('store').runDue()).toMatchObject({ succeeded: 1 });
    await pass('4 min');
    await named('store', {}).runDue();
    expect(await getStored()).toEqual([]);
  });

  test(
    'is a second app if the old name goes on calling, until the statement in the log is run',
    { tags: 'slow' },
    async () => {
      await named('shop').runDue();
      await named('store').runDue();
      await pass('4 min');
      await named('shop').runDue();
      await pass('30 min');
      await addMail();
      expect(await named('store').runDue()).toMatchObject({ succeeded: 0 });
      await pool.query(String(/select .*/.exec(String(getLogged('app_conflict')[0]?.['advice']))));
      expect(await named('store').runDue()).toMatchObject({ succeeded: 1 });
    },
  );
});

test('a process says at its start that it only defines a type of its queue', async () => {
  const jobs = [
    job('', 'mail'),
    defineJob({ type: 'fax', queue: 'mail' }),
    defineJob({ type: 'pdf' }),
  ];
  await (await deploy('', jobs).start()).stop();
  expect(warnings).toMatchObject([{ event: 'handler_missing', queue: 'mail', types: 'fax' }]);
});

test(
  'a deploy names the schedules whose schema version it has dropped',
  { tags: 'slow' },
  async () => {
    for (const schemaVersions of [[1], [1, 2], [2]]) {
      expect(warnings).toEqual([]);
      const current = defineJob({
        type: 'mail',
        schemaVersions,
        cron: FIRST.cron,
        run: () => undefined,
      });
      const app = deploy('shop', [current]);
      await app.runDue();
      await app.schedules.upsert(`digest-${schemaVersions.join('-')}`, current, {
        cron: FIRST.cron,
      });
      await pass('1 s');
    }
    expect(warnings).toMatchObject([
      { event: 'schedule_version_unsupported', schedules: 'digest-1', schema_version: 1 },
    ]);
  },
);
