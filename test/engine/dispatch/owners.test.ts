/** Apps that share a database: who runs a job type, and what a deploy says about work that it can't do. */
// @module-tag slow
import { beforeEach, describe, expect, onTestFinished, test } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import type { Alert, Job } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import type { NodeOptions } from '../../../functions/package/node.ts';
import { readProblems } from '../../../shared/health/problems.ts';
import { useApp } from '../../support/app.ts';
import { advanceClock, NO_GRACE } from '../../support/clock.ts';
import { createFunctionApp } from '../../support/function-app.ts';
import { untilBlocked } from '../../support/locks.ts';
import { withCli } from '../../support/with-cli.ts';
import { FAR_DAY } from '../schedules/support/far-day.ts';

const cli = await withCli(await useApp());
const db = cli.app.database;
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
    'runs nothing beside the app "%s", which has been idle for hours, and says so',
    async (name) => {
      await withMail(name, FIRST).runDue();
      await pass('12 h');
      const alerts: Alert[] = [];
      const own = job('office', 'fax');
      const office = deploy('office', [job('office', 'mail', SECOND), own], {
        onAlert: (alert) => void alerts.push(alert),
      });
      await office.enqueue(mail);
      await office.enqueue(defineJob({ type: 'fax' }));
      await expect
        .poll(
          async () =>
            (await office.runDue()) && alerts.find(({ kind }) => kind === 'app_conflict')?.message,
        )
        .toMatch(/mail.*"schema".*leasehold rename-app/);
      expect(ran).toEqual([]);
      expect(await getStored()).toEqual([FIRST]);
      expect(getLogged('app_conflict')).toMatchObject([{ type: 'mail', owner: name }]);
      expect(await getConflicts()).toMatchObject([{ queue: 'mail', severity: 'critical' }]);

      await deploy('office', [mail, own]).runDue();
      expect(await getConflicts()).toEqual([]);
      expect(ran).toEqual(['office fax']);
    },
  );

  test('takes none of its other types, so a third app can have them', async () => {
    await withMail('shop').runDue();
    await deploy('office', [job('office', 'mail'), job('office', 'fax')]).runDue();
    expect(await db.select('select distinct app from leasehold.job_types')).toEqual(['shop']);
    const depot = deploy('depot', [job('depot', 'fax')]);
    await depot.enqueue(defineJob({ type: 'fax' }));
    await depot.runDue();
    expect(ran).toEqual(['depot fax']);
  });

  test('gets it neither by a stop nor by a deploy of the owner, until one drops the type', async () => {
    const office = withMail('office');
    await (await withMail('shop').start({ pollInterval: false })).stop();
    await addMail();
    await office.runDue();
    await withMail('shop', FIRST).runDue();
    await pass('11 min');
    expect(await getConflicts()).toEqual([]);
    await addMail();
    await office.runDue();
    expect(ran).toEqual(['shop mail']);
    await deploy('shop', []).runDue();
    await office.runDue();
    expect(ran).toEqual(['shop mail', 'office mail']);
  });
});

test('two apps swap types once the old code is gone, and keep their other types', async () => {
  const create = (name: string, type: string) =>
    deploy(name, [job(name, type, FIRST), job(name, name)]);
  const getTypes = async (app: string) =>
    (
      await pool.query<{ type: string }>(
        'select type from leasehold.job_types where app = $1 order by 1',
        [app],
      )
    ).rows.map(({ type }) => type);
  await create('shop', 'mail').runDue();
  await create('office', 'fax').runDue();
  const [shop, office] = [create('shop', 'fax'), create('office', 'mail')];
  await shop.runDue();
  expect(await getTypes('shop')).toEqual(['mail', 'shop']);

  await pass('4 min');
  await shop.runDue();
  expect(await getTypes('shop')).toEqual(['shop']);
  await addMail();
  for (const app of [office, shop]) await app.runDue();
  expect(await getTypes('shop')).toEqual(['fax', 'shop']);
  expect(ran).toEqual(['office mail']);
  expect(await getStored()).toEqual([FIRST, FIRST]);
  expect(await getConflicts()).toEqual([]);
});

test('an app does not overwrite the schedule of another that has the same name', async () => {
  for (const [name, { cron: pattern }] of [
    ['shop', FIRST],
    ['office', SECOND],
  ] as const)
    await deploy(name, [job(name, name, { cron: { name: 'nightly', pattern } })]).runDue();
  expect(await getStored()).toMatchObject([{ cron: FIRST.cron }]);
  expect(warnings).toEqual([{ event: 'schedule_not_applied', schedule: 'nightly' }]);
});

test('workers of one app with different queues share its types', async () => {
  const running = await withMail('shop').start({ queues: { 'own-shopx': 1 } });
  onTestFinished(() => running.stop());
  await addMail();
  await withMail('shop', FIRST).runDue();
  expect([ran, warnings]).toEqual([['shop mail'], []]);
});

describe('rename-app', () => {
  const rename = (...names: string[]) =>
    cli.run(['rename-app', ...names, '--yes'], { env: { DATABASE_URL: db.pgUrl } });
  /** Each returns a function that adds a job, and lets the app do what it may. */
  const HOSTS = {
    Node: (name: string, options: object) => {
      const jobs = deploy(name, [job(name, 'mail', options)]);
      return async () => {
        await (await jobs.start({ pollInterval: false })).stop();
        await jobs.enqueue(mail);
        await jobs.runDue();
      };
    },
    functions: (name: string, options: object) => async () => {
      const app = { ...common, ...(name && { name }), jobs: [job(name, 'mail', options)] };
      const { jobs, idle } = createFunctionApp({ ...app, maxDuration: 15 });
      await jobs.enqueue(mail);
      await idle();
    },
  };

  test.each([
    ['', 'Node'],
    ['shop', 'Node'],
    ['', 'functions'],
    ['shop', 'functions'],
  ] as const)(
    'hands the work of "%s" to a new name, and back for a rollback, on %s',
    { tags: 'slow' },
    async (name, host) => {
      const [old, store] = [HOSTS[host](name, FIRST), HOSTS[host]('store', {})];
      const runBoth = async () => {
        await pass('1 s');
        await old();
        await store();
        return [...new Set(ran.splice(0))];
      };
      expect(await runBoth()).toEqual([`${name} mail`]);
      expect(getLogged('app_conflict')[0]?.['advice']).toContain(`rename-app "${name}" "store"`);

      expect(await rename(name, 'store')).toMatchObject({ code: 0 });
      expect(await getConflicts()).toEqual([]);
      expect(await runBoth()).toEqual(['store mail']);
      expect(await getStored()).toEqual([]);

      await rename('store', name);
      expect(await runBoth()).toEqual([`${name} mail`]);
      expect(await getStored()).toEqual([FIRST]);
    },
  );

  test('first lists what it hands over, and changes nothing without a confirmation', async () => {
    await withMail('shop', FIRST).runDue();
    await deploy('office', [job('office', 'fax', SECOND)]).runDue();
    const asked = await cli.run(['rename-app', 'shop', 'store'], {
      env: { DATABASE_URL: db.pgUrl },
    });
    expect(asked.code).not.toBe(0);
    expect(asked.err).toMatch(
      /job types: "mail", "own-shopx"\n +schedules: "mail"\n"shop" then stops[^]*--yes/,
    );
    expect((await pool.query(`select from leasehold.job_types where app = 'shop'`)).rowCount).toBe(
      2,
    );
  });

  test.each([
    ['', 'shop'],
    ['y', 'store'],
  ])('after the answer "%s", the owner is %s', async (answer, app) => {
    await withMail('shop').runDue();
    await cli.run(['rename-app', 'shop', 'store'], { env: { DATABASE_URL: db.pgUrl }, answer });
    expect((await pool.query('select distinct app from leasehold.job_types')).rows).toEqual([
      { app },
    ]);
  });

  test('takes neither the schedules of other apps nor those that were added by hand', async () => {
    const schedulesOf = (app: string) =>
      db.select('select unnest(schedules) from leasehold.owned_by_app($1)', app);
    await withMail('', FIRST).runDue();
    await deploy('office', [job('office', 'fax', SECOND)]).runDue();
    await pool.query(`select leasehold.put_schedule($1, null, 'maria')`, [
      { name: 'by-hand', cron: FIRST.cron, time_zone: 'UTC', queue: 'mail', type: 'mail' },
    ]);
    expect(await schedulesOf('')).toEqual(['mail']);
    await rename('', 'store');
    expect([await schedulesOf('store'), await schedulesOf('office')]).toEqual([['mail'], ['fax']]);
  });

  test('was last seen when its newest version was', async () => {
    await withMail('shop', FIRST).runDue();
    await pass('1 h');
    await withMail('shop', SECOND).runDue();
    expect(
      await db.select(`select now() - seen_at < '30 min' from leasehold.owned_by_app('shop')`),
    ).toEqual([true]);
  });

  test('waits for a deploy that is storing its declarations', async () => {
    await withMail('shop').runDue();
    const deploying = await pool.connect();
    onTestFinished(() => deploying.release(true));
    await deploying.query('begin; select pg_advisory_xact_lock(leasehold.declarations_lock_id())');
    const renamed = db.select(`select leasehold.rename_app('shop', 'store')`);
    await untilBlocked(pool);
    await deploying.query('commit');
    expect(await renamed).toEqual([2]);
  });

  test('closes the internal queues of a refused app, which are open until then, as the threat model says', async () => {
    const isClosed = async () => {
      await deploy('store', [
        job('store', 'mail'),
        job('store', 'payout', { internal: true }),
      ]).runDue();
      return (
        (await pool.query(`select where leasehold.is_internal_queue('payout')`)).rowCount === 1
      );
    };
    await withMail('shop').runDue();
    expect(await isClosed()).toBe(false);
    await rename('shop', 'store');
    expect(await isClosed()).toBe(true);
  });

  test('lets a refused process work without a restart', async () => {
    await withMail('shop').runDue();
    const store = withMail('store');
    const running = await store.start({ pollInterval: false });
    onTestFinished(() => running.stop());
    await rename('shop', 'store');
    await store.result(await store.enqueue(mail));
    expect(ran).toEqual(['store mail']);
  });

  test('lists the known names if it gets another', async () => {
    await withMail('shop').runDue();
    const { code, err } = await rename('shpo', 'store');
    expect(code).not.toBe(0);
    expect(err).toContain('known apps: "shop"');
  });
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

test("when an app leaves a shared queue, the other app's limit holds again", async () => {
  const getLimit = async () =>
    (await pool.query<object>(`select concurrency from leasehold.queues where name = 'shared'`))
      .rows;
  await deploy('shop', [job('shop', 'mail', { queue: 'shared' })], {
    queues: { shared: { concurrency: 1 } },
  }).runDue();
  await deploy('office', [job('office', 'fax', { queue: 'shared' })], {
    queues: { shared: { concurrency: 9 } },
  }).runDue();
  expect(await getLimit()).toEqual([{ concurrency: 9 }]);
  await pass('10 min');
  await deploy('office', [job('office', 'fax')]).runDue();
  expect(await getLimit()).toEqual([{ concurrency: 1 }]);
});
