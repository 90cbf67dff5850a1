/** Each row of "Coming from pg-boss", on real pg-boss and on Leasehold. */
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import type pg from 'pg';
import { afterAll, vi } from 'vitest';

import { defineEvent, unchecked } from '../../../functions/package/index.ts';
import { installPackages } from '../../../infra/dev/install-packages.ts';
import { importPeer } from '../../bench/support/peer-module.ts';
import { createTestDatabase } from '../../support/database.ts';
import { IN_TURN, ONCE, testDisruptions } from './support/disruptions.ts';
import {
  afterEnd,
  answer,
  atOnce,
  duplicates,
  fail,
  runs,
  startsAfter,
  testRows,
} from './support/scenarios.ts';
import { openLeasehold, openPgBoss } from './support/systems.ts';
import type { Side, Untyped } from './support/systems.ts';

installPackages('test/bench', () => undefined);
const { PgBoss } = await importPeer<Untyped>('pg-boss');
const db = await createTestDatabase({ clock: 'real' });
const boss = await new PgBoss(db.pgUrl).start();
afterAll(() => boss.stop({ graceful: false }).then(() => db.drop()));
await boss.createQueue('dead');
await db.pool.query('create table effects (job text)');

const THRICE = [true, true, true];
const [KEY, FOUR] = [{ singletonKey: 'k' }, { localConcurrency: 4 }];
const [NO_RETRY, ONE_ATTEMPT] = [{ retryLimit: 0 }, { maxAttempts: 1 }];
const signedUp = defineEvent({ type: 'signed_up', schema: unchecked<{ n: number }>() });
const onDead = vi.fn<(job: Untyped) => void>();

/** Adds job 1 in a transaction that rolls back, and job 2 in one that commits. */
const inTransactions = (toOptions: (tx: pg.PoolClient) => object): Side => ({
  act: async (queue) => {
    const tx = await db.pool.connect();
    for (const [at, end] of ['rollback', 'commit'].entries()) {
      await tx.query('begin');
      await queue.add(at + 1, toOptions(tx));
      await tx.query(end);
    }
    tx.release();
  },
});
/** The first attempt of each job fails after its write. */
const tried = new Set<string>();
const write = async (query: (text: string, values: string[]) => unknown, id: string) => {
  await query('insert into effects values ($1)', [id]);
  if (!tried.has(id)) await (tried.add(id), fail());
};
const countEffects: Side['act'] & {} = async (_, id) =>
  (await db.pool.query('select from effects where job = $1', [id])).rowCount;

testRows('docs/guides/coming-from-pg-boss.md', openPgBoss(boss, db), openLeasehold(db), {
  'retryLimit: 2, the default': [
    runs(1, fail),
    {},
    { define: { maxAttempts: 3, backoff: '2 s' } },
    [1, 1, 1],
  ],
  'retryDelay: 1': [
    startsAfter([0, 1, 2], 1, fail),
    { define: { retryDelay: 1 } },
    { define: { maxAttempts: 3, backoff: '1 s' } },
    THRICE,
  ],
  'with retryBackoff': [
    startsAfter([0, 1, 3], 1, fail),
    { define: { retryDelay: 1, retryBackoff: true } },
    { define: { maxAttempts: 3, backoff: { initial: '2 s', jitter: 0.5 } } },
    THRICE,
  ],
  expireInSeconds: [
    runs(1),
    {
      define: { expireInSeconds: 1, retryLimit: 1 },
      handle: ({ signal }) => once(signal, 'abort'),
    },
    {
      define: { timeout: '1 s', lease: '1 s', maxAttempts: 2, backoff: '0 s' },
      handle: (_, { signal }) => once(signal, 'abort'),
    },
    [1, 1],
  ],
  retentionSeconds: [
    runs(1),
    {
      add: { retentionSeconds: 1 },
      act: ({ name }) => sleep(1100).then(() => boss.supervise(name)),
    },
    { add: { expiresIn: '1 s' }, act: () => sleep(1100) },
    [],
  ],
  startAfter: [startsAfter([1], 1), { add: { startAfter: 1 } }, { add: { delay: '1 s' } }, [true]],
  priority: [
    runs(3),
    { add: (priority) => ({ priority }) },
    { define: { concurrency: 1 }, add: (n) => ({ priority: ['normal', 'high', 'urgent'][n - 1] }) },
    [3, 2, 1],
  ],
  id: [
    duplicates,
    { add: { id: '0e1c8f0a-52b4-4b6e-9d0e-3f6a7c1d2b90' } },
    { add: { uniqueKey: 'k' } },
    [1],
  ],
  db: [
    runs(0),
    inTransactions((tx) => ({ db: { executeSql: tx.query.bind(tx) } })),
    inTransactions((tx) => ({ tx })),
    [2],
  ],
  deadLetter: [
    afterEnd(fail),
    {
      define: { ...NO_RETRY, deadLetter: 'dead' },
      act: async () => (await boss.fetch('dead'))[0].data,
    },
    { define: { ...ONE_ATTEMPT, onDead }, act: () => onDead.mock.calls[0]?.[0].payload },
    [{ n: 1 }, [1]],
  ],
  'singletonKey without a policy': [
    duplicates,
    { add: KEY },
    { define: { concurrency: 1 } },
    [1, 2, 3, 4, 5],
  ],
  'policy exclusive': [
    duplicates,
    { define: { policy: 'exclusive' }, add: KEY },
    { add: { dedupKey: 'k' } },
    [1, 5],
  ],
  'policy stately': [
    duplicates,
    { define: { policy: 'stately' }, add: KEY },
    { add: { dedupKey: 'k', onDuplicate: 'replace' } },
    [1, 3, 5],
    [2, 4, 5],
  ],
  'policy singleton': [
    atOnce(1),
    { define: { ...NO_RETRY, policy: 'singleton' }, add: KEY, work: FOUR, handle: fail },
    {
      define: ONE_ATTEMPT,
      add: { orderingKey: 'k' },
      settings: { keyAfterDeath: 'continue' },
      handle: fail,
    },
    1,
  ],
  'policy key_strict_fifo': [
    runs(2),
    {
      define: { policy: 'key_strict_fifo', retryDelay: 1 },
      add: KEY,
      work: { ...FOUR, includeMetadata: true },
      handle: ({ retryCount }) => retryCount > 0 || fail(),
    },
    {
      define: { backoff: '1 s' },
      add: { orderingKey: 'k' },
      handle: ({ attempt }) => attempt > 1 || fail(),
    },
    [1, 1, 2, 2],
  ],
  singletonSeconds: [
    duplicates,
    { add: { singletonSeconds: 1e9 } },
    { add: () => ({ uniqueKey: `k ${Math.floor(Date.now() / 1e12)}` }) },
    [1],
  ],
  'localConcurrency: 2': [
    atOnce(2),
    { work: { localConcurrency: 2 } },
    { work: (name) => ({ queues: { [name]: 2 } }) },
    2,
  ],
  batchSize: [
    runs(4),
    { work: { batchSize: 2 } },
    { define: { batchSize: 2 }, work: { concurrency: 1 } },
    [1, 3],
  ],
  transactional: [
    afterEnd(),
    {
      work: { transactional: true },
      handle: ({ id }, tx) => write(tx.executeSql.bind(tx), id),
      act: countEffects,
    },
    {
      define: { backoff: '0 s' },
      handle: ({ id }, ctx) => ctx.finish(db.pool, (tx: Untyped) => write(tx.query.bind(tx), id)),
      act: countEffects,
    },
    [1, [1, 1]],
  ],
  insert: [
    runs(0),
    { act: ({ name }) => boss.insert(name, [{ data: { n: 1 } }, { data: { n: 1 } }]) },
    { act: ({ api, job }) => api.enqueue([1, 1].map((n) => job.job({ n }))) },
    [1, 1],
  ],
  schedule: [
    answer,
    {
      act: async ({ name }) => {
        for (const hour of [8, 9])
          await boss.schedule(name, `0 ${hour} * * *`, { n: 1 }, { tz: 'Asia/Tokyo' });
        return (await boss.getSchedules()).map(({ cron, timezone }: Untyped) =>
          boss.previewSchedule(cron, { tz: timezone })[0].getUTCHours(),
        );
      },
    },
    {
      act: async ({ api, job }) => {
        for (const hour of [8, 9])
          await api.schedules.upsert('s', job, {
            cron: `0 ${hour} * * *`,
            timeZone: 'Asia/Tokyo',
            payload: { n: 1 },
          });
        return (await api.schedules.list()).schedules.map(({ nextRunAt }: Untyped) =>
          nextRunAt.getUTCHours(),
        );
      },
    },
    [0],
  ],
  'publish, subscribe': [
    runs(0),
    {
      act: ({ name }) =>
        boss.subscribe('signed_up', name).then(() => boss.publish('signed_up', { n: 1 })),
    },
    { define: { on: [signedUp] }, act: ({ api }) => api.publish(signedUp, { n: 1 }) },
    [1],
  ],
  getJobById: [
    afterEnd(),
    { act: async ({ name }, id) => (await boss.getJobById(name, id)).data },
    { act: async ({ api }, id) => (await api.get(id)).payload },
    [{ n: 1 }, [1]],
  ],
  cancel: [
    runs(2),
    { act: ({ name }, id) => boss.cancel(name, id) },
    { act: ({ api }, id) => api.cancel(id) },
    [2],
  ],
  retry: [
    afterEnd(fail),
    {
      define: { retryLimit: 1 },
      act: async ({ name }, id) => {
        await boss.retry(name, id);
      },
    },
    {
      define: { maxAttempts: 2, backoff: '0 s' },
      act: async ({ api }, id) => {
        await api.retry(id);
      },
    },
    [undefined, [1, 1, 1]],
    [undefined, [1, 1, 1, 1]],
  ],
  deleteJob: [
    afterEnd(),
    {
      act: async ({ name }, id) => (
        await boss.deleteJob(name, id),
        !(await boss.getJobById(name, id))
      ),
    },
    { act: async ({ api }, id) => (await api.delete(id), !(await api.get(id))) },
    [true, [1]],
  ],
});

testDisruptions(
  { system: 'pg-boss', url: db.pgUrl, options: { expireInSeconds: 30 } },
  {
    system: 'leasehold',
    url: db.pgUrl,
    options: { lease: '30 s', maxAttempts: 3, backoff: '0 s' },
    stopMs: 30_000,
  },
  {
    'an outage, with one process': [ONCE, ONCE],
    'an outage of one of two processes': [ONCE, ONCE],
    'a blocked event loop, with one process': [ONCE, ONCE],
    'a blocked event loop in one of two processes': [ONCE, ONCE],
    SIGTERM: [ONCE, ONCE],
    SIGKILL: [IN_TURN, IN_TURN],
  },
);
