/** What happens to a listener in each kind of deploy. docs/guides/events.md has the same table. */
import pg from 'pg';
import { uuidv7 } from 'uuidv7';
import { beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest';
import { z } from 'zod';

import { defineEvent, defineJob } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { clearJobs } from '../../../functions/package/testing.ts';
import { describeProblem, readProblems } from '../../../shared/health/problems.ts';
import { advanceAllClocks, NO_GRACE } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';

const db = await useDatabase({ changesSchema: true });
const { pool, sql, select } = db;
let heard;
let warnings;
let published;
beforeEach(() => {
  [heard, warnings, published] = [{}, [], 0];
});

const schema = z.object({ n: z.number() });
const placed = defineEvent({ type: 'placed', schema });
const hear = (type) => (job) => void (heard[type] ??= []).push(job.payload.n);
const listen = (type, options = {}) =>
  defineJob({ type, on: [placed], run: hear(type), ...options });
const plain = (type, options = {}) => defineJob({ type, schema, run: hear(type), ...options });
const ORDERED = { orderingKey: () => 'one' };
const KEYED = { ...ORDERED, queue: 'shared' };
const board = (options) => defineJob({ type: 'review', schema, ...options });
const BOARD = { queues: { review: { delivery: 'pull' } } };

const warn = (event, fields) => void warnings.push([event, fields]);
const common = { ...NO_GRACE, database: pool, logger: { info: () => {}, warn, error: warn } };
const createApp = (name, jobs, options = {}) =>
  leasehold({ ...common, ...(name && { name }), jobs, ...options });
/** Like a function, this code never says that it has stopped. */
async function deploy(...args) {
  const app = createApp(...args);
  await app.runDue();
  return app;
}
async function startServer(...args) {
  const app = createApp(...args);
  const running = await app.start({ pollInterval: false });
  onTestFinished(() => running.stop());
  return running;
}
async function publish(options) {
  await createApp('publisher', []).publish(placed, { n: ++published }, options);
}
/** Lets the time pass, and then lets each app run. */
async function pass(time, ...apps) {
  await advanceAllClocks(pool, time);
  for (const app of apps) await app.runDue();
}
const problems = async () =>
  (await readProblems(sql)).problems.map(({ kind, severity }) => `${kind} ${severity}`);
const MISSING = ['missing_listener warning'];
const listeners = () => select('select job_type from leasehold.listeners order by 1');
const remove = (type) => select('select deliveries from leasehold.remove_listener($1)', type);

async function deleteAndRemove(options) {
  await deploy('shop', [plain('mail', KEYED), listen('crm', options)]);
  await advanceAllClocks(pool, '1 s');
  const next = await deploy('shop', [plain('mail', KEYED)]);
  await publish();
  await publish();
  await next.enqueue(plain('mail', KEYED), { n: 9 });
  await pass('121 s', next);
  expect(await problems()).toEqual([]);
  await pass('2 min', next);
  expect([heard, await problems()]).toEqual([{ mail: [9] }, MISSING]);
  expect([await remove('crm'), await problems()]).toEqual([[2], []]);
  await publish();
  await next.runDue();
  expect(await select('select queue from leasehold.job_state')).toEqual([]);
  return [{ mail: [9] }, []];
}

/** Each row publishes three events. It then lists what each job type has heard, and the problems. */
const DEPLOYS = {
  ...Object.fromEntries(
    [
      ['one name', 'shop', 'shop'],
      ['no names', '', ''],
    ].map(([title, workerName, webName]) => [
      `a web app shares a job type with an idle worker, with ${title}`,
      async () => {
        const worker = await deploy(workerName, [plain('mail'), listen('crm', ORDERED)]);
        await publish();
        await advanceAllClocks(pool, '1 h');
        const web = await deploy(webName, [plain('mail')]);
        await publish();
        await pass('1 h', web);
        await publish();
        await worker.runDue();
        return [{ crm: [1, 2, 3] }, []];
      },
    ]),
  ),
  'a web tier on older code runs the type without "on"': async () => {
    const web = await deploy('shop', [plain('crm')]);
    await advanceAllClocks(pool, '1 s');
    const worker = await deploy('shop', [listen('crm')]);
    for (let n = 0; n < 3; n += 1) {
      await pass('1 h', web);
      await publish();
    }
    await pass('4 min', web);
    expect([heard, await problems()]).toEqual([{}, MISSING]);
    await worker.runDue();
    heard.crm?.sort();
    return [{ crm: [1, 2, 3] }, []];
  },
  'a later release removes "on" again': async () => {
    await deploy('shop', [plain('crm')], { version: '1' });
    await advanceAllClocks(pool, '1 h');
    await deploy('shop', [listen('crm')], { version: '2' });
    await advanceAllClocks(pool, '1 h');
    const next = await deploy('shop', [plain('crm')], { version: '3' });
    await publish();
    await pass('4 min', next);
    expect(await listeners()).toEqual([]);
    return [{}, []];
  },
  'a rollback takes one "on" of two away, and a person removes that listener': async () => {
    const paid = defineEvent({ type: 'paid', schema });
    const old = await deploy('shop', [listen('crm', { on: [paid] })]);
    await advanceAllClocks(pool, '1 s');
    await deploy('shop', [listen('crm', { on: [paid, placed] })]);
    await pass('1 h', old);
    await publish();
    await pass('4 min', old);
    expect(await problems()).toEqual(MISSING);
    await createApp('publisher', []).publish(paid, { n: 9 });
    expect(await remove('crm')).toEqual([1]);
    await publish();
    await pass('4 min', old);
    expect(await select('select event_type from leasehold.listeners')).toEqual(['paid']);
    return [{ crm: [9] }, []];
  },
  'two apps with their own names listen': async () => {
    const apps = [
      await deploy('a', [listen('crm', ORDERED)]),
      await deploy('b', [listen('pack', ORDERED)]),
    ];
    await publish();
    await pass('1 h', apps[0]);
    await publish();
    await pass('1 h', apps[1]);
    await publish();
    await pass('1 s', ...apps);
    return [{ crm: [1, 2, 3], pack: [1, 2, 3] }, []];
  },
  'the worker is down': async () => {
    await deploy('worker', [listen('crm')]);
    for (let n = 0; n < 3; n += 1) await publish();
    await pass('4 min');
    return [{}, ['no_worker critical', ...MISSING]];
  },
  'a rolling deploy adds a listener': async () => {
    const old = await deploy('shop', [plain('mail', KEYED)]);
    const next = await deploy('shop', [plain('mail', KEYED), listen('crm', KEYED)]);
    for (let n = 0; n < 3; n += 1) {
      await publish();
      await old.runDue();
      await pass('10 s', next);
    }
    return [{ crm: [1, 2, 3] }, []];
  },
  'a rolling deploy of servers removes "on"': async () => {
    const old = await startServer('shop', [listen('crm', ORDERED)]);
    const next = await deploy('shop', [plain('crm', ORDERED)]);
    await publish();
    await publish();
    await old.stop();
    await publish();
    await pass('1 min', next);
    return [{ crm: [1, 2] }, []];
  },
  'a deploy of functions removes "on"': async () => {
    await deploy('shop', [listen('crm')]);
    await publish();
    await advanceAllClocks(pool, '1 s');
    const next = await deploy('shop', [plain('crm')]);
    await publish();
    await publish();
    await pass('4 min', next);
    return [{ crm: [1] }, []];
  },
  'a rollback brings "on" back within a minute': async () => {
    await deploy('shop', [listen('crm')]);
    await advanceAllClocks(pool, '10 s');
    await deploy('shop', [plain('crm')]);
    await advanceAllClocks(pool, '10 s');
    const back = await deploy('shop', [listen('crm')]);
    for (let n = 0; n < 3; n += 1) {
      await publish();
      await pass('2 min', back);
    }
    return [{ crm: [1, 2, 3] }, []];
  },
  'a rollback brings a deleted job back after a day': async () => {
    const jobs = [plain('mail', KEYED), listen('crm', KEYED), listen('pack', { queue: 'shared' })];
    await deploy('shop', jobs);
    const next = await deploy('shop', jobs.slice(0, 1));
    for (let n = 0; n < 3; n += 1) {
      await publish();
      await pass('8 h', next);
    }
    await deploy('shop', jobs);
    heard.pack?.sort();
    return [{ crm: [1, 2, 3], pack: [1, 2, 3] }, []];
  },
  ...Object.fromEntries(
    Object.entries({
      'in its own queue': {},
      'with an ordering key, in a shared queue': KEYED,
      'with a dedup key, in a shared queue': { ...KEYED, dedupKey: ({ n }) => `${n}` },
    }).flatMap(([title, options]) => [
      [
        `a deploy renames a listener ${title}`,
        async () => {
          await deploy('shop', [listen('crm', options)]);
          const next = await deploy('shop', [listen('sync', options)]);
          for (let n = 0; n < 3; n += 1) {
            await publish();
            await pass('4 min', next);
          }
          await pass('3 days', next);
          return [{ sync: [1, 2, 3] }, MISSING];
        },
      ],
      [
        `a deploy deletes a listener ${title}, and a person removes it`,
        () => deleteAndRemove(options),
      ],
    ]),
  ),
  'a deploy moves a listener to another queue': async () => {
    const old = await deploy('shop', [listen('crm', KEYED)]);
    await old.queues.pause('shared');
    await publish();
    await publish();
    await old.queues.resume('shared');
    await advanceAllClocks(pool, '4 min');
    const next = createApp('shop', [listen('crm', { ...KEYED, queue: 'other' })]);
    await next.runDue();
    await publish();
    await pass('10 s', next);
    return [{ crm: [1, 2, 3] }, []];
  },
  'a board listens, until a deploy removes its "on"': async () => {
    const app = await deploy('shop', [board({ on: [placed] })], BOARD);
    await publish();
    await publish();
    await pass('1 s', app);
    await advanceAllClocks(pool, '1 s');
    const next = await deploy('shop', [board()], BOARD);
    await publish();
    await next.runDue();
    const { jobs } = await next.list({ queue: 'review' });
    expect(jobs).toHaveLength(2);
    return [{}, []];
  },
  'a preview has other listeners': async () => {
    const live = await deploy('shop', [listen('crm')], { environment: 'production' });
    const preview = createApp('shop', [plain('crm'), listen('new')], { environment: 'preview' });
    await advanceAllClocks(pool, '1 h');
    await expect(preview.runDue()).rejects.toMatchObject({ code: 'environment_mismatch' });
    for (let n = 0; n < 3; n += 1) {
      await publish();
      await pass('4 min', live);
    }
    return [{ crm: [1, 2, 3] }, []];
  },
  'the publisher has only the role "producer"': async () => {
    const worker = await deploy('worker', [listen('crm', ORDERED)]);
    const user = `web_${uuidv7().slice(-12)}`;
    await pool.query(`create role ${user}`);
    await pool.query(`select leasehold.grant_role('producer', $1)`, [user]);
    const tx = new pg.Client(db.pgUrl);
    await tx.connect();
    onTestFinished(() => tx.end());
    await tx.query(`set session authorization ${user}; begin`);
    for (let n = 0; n < 3; n += 1) await publish({ tx });
    await tx.query('commit');
    await expect(tx.query(`select leasehold.remove_listener('crm')`)).rejects.toThrow(/denied/);
    await worker.runDue();
    return [{ crm: [1, 2, 3] }, []];
  },
};

test.each(Object.keys(DEPLOYS))(
  'each event is heard once, or visibly waits: %s',
  { tags: 'slow' },
  async (name) => {
    const expected = await DEPLOYS[name]();
    expect([heard, await problems()]).toEqual(expected);
  },
);

describe('a listener whose job is gone', () => {
  async function deleteJob() {
    await deploy('shop', [plain('mail'), listen('crm')]);
    await advanceAllClocks(pool, '4 min');
    const next = await deploy('shop', [plain('mail')]);
    await next.publish(placed, { n: 1 });
    await pass('4 min', next);
  }

  test('has a problem that names the command', async () => {
    await deleteJob();
    const { problems: found, at } = await readProblems(sql);
    expect(describeProblem(found[0], Date.parse(at))).toMatch(
      /^1 event has waited up to 4 min .* npx leasehold remove-listener "crm"$/,
    );
    expect(warnings).toMatchObject([['problem', { kind: 'missing_listener' }]]);
  });

  test('is only a log line under `leasehold dev`, and stays', async () => {
    vi.stubEnv('LEASEHOLD_DEV', '1');
    vi.stubEnv('LEASEHOLD_DEV_TOKEN', 'x'.repeat(32));
    vi.stubEnv('DATABASE_URL', db.pgUrl);
    await deleteJob();
    expect([await problems(), await listeners()]).toEqual([[], ['crm']]);
    expect(warnings).toMatchObject([['missing_listener', { type: 'crm' }]]);
  });

  test("can't be removed while code has its type, nor by a wrong name", async () => {
    await deploy('shop', [listen('crm')]);
    await expect(remove('crm')).rejects.toThrow(/running code has "crm"/);
    await expect(remove('cmr')).rejects.toThrow(/known listeners: crm/);
    expect(await listeners()).toEqual(['crm']);
  });
});

test('clearJobs forgets listeners, except those of a worker that is running', async () => {
  const earlier = await deploy('a', [listen('crm')], { environment: 'test' });
  await startServer('b', [listen('pack')], { environment: 'test' });
  await clearJobs(pool);
  expect(await listeners()).toEqual(['pack']);
  await earlier.runDue();
  expect(await listeners()).toEqual(['crm', 'pack']);
});

describe('keyed deliveries', { tags: 'slow' }, () => {
  const countReady = async (options) => {
    await deploy('worker', [listen('crm', options)]);
    const ids = Array.from({ length: 32 }, (_, n) => uuidv7().slice(0, -1) + (n % 16).toString(16));
    await createApp('web', []).publish(ids.map((id, n) => placed.event({ n }, { id })));
    return (await select(`select 1 from leasehold.job_state where lane = leasehold.lane('normal')`))
      .length;
  };

  test('run side by side, and their jobs still run in order', async () => {
    expect(await countReady(KEYED)).toBe(16);
    await deploy('worker', [listen('crm', KEYED)]);
    expect(heard.crm).toEqual(Array.from({ length: 32 }, (_, n) => n));
  });

  test.each([
    { uniqueKey: () => 'a' },
    { dedupKey: () => 'a' },
    { debounce: { key: () => 'a', wait: '1 s' } },
  ])('run one at a time if a key merges jobs: %o', async (options) => {
    expect(await countReady(options)).toBe(1);
  });
});

test("under `leasehold dev`, a second process doesn't make the first one's listeners missing", async () => {
  vi.stubEnv('LEASEHOLD_DEV', '1');
  vi.stubEnv('LEASEHOLD_DEV_TOKEN', 'x'.repeat(32));
  vi.stubEnv('DATABASE_URL', db.pgUrl);
  const worker = await deploy('shop', [listen('crm', KEYED)]);
  // A dev server's process expires at once.
  await pool.query(`update leasehold.processes set expires_at = clock_timestamp()`);
  await publish();
  await deploy('shop', [plain('mail', KEYED)]);
  expect(await select('select is_missing from leasehold.listeners')).toEqual([false]);
  await pass('6 s', worker);
  expect([heard, warnings.map(([event]) => event)]).toEqual([{ crm: [1] }, ['handler_missing']]);
});
