/** Each system through its public API: Leasehold with its defaults, and the peers with the fastest settings that we found. */
import pg from 'pg';
import type * as Core from '../../../functions/package/index.ts';
import type * as Node from '../../../functions/package/node.ts';
import type { Bullmq } from '../distance/peers.ts';
import type { Graphile, Payload, PgBoss } from '../package/systems.ts';
import { importPeer } from '../support/peer-module.ts';
import { SILENT_LOGGER } from '../support/silent-logger.ts';
import { orderingKey, ownKey, PARENT, RATE_LIMIT, SLOTS, tenant } from './rows.ts';
import type { Row, Setup, System, SystemName } from './rows.ts';

export const OPEN: Readonly<Record<SystemName, (setup: Setup) => Promise<System>>> = {
  leasehold: openLeasehold,
  graphile: openGraphile,
  'pg-boss': openPgBoss,
  bullmq: openBullmq,
};

const connectionString = process.env['DATABASE_URL'];
/** The app's own pool, for the transactions of the `finish` row. */
const appPool = new pg.Pool({ connectionString, max: 10 });

async function openLeasehold({ row, payloads, work }: Setup): Promise<System> {
  const { defineJob, defineLimit, unchecked } = await importPeer<typeof Core>('leasehold');
  const { leasehold } = await importPeer<typeof Node>('leasehold/node');
  const uses = (option: Row): boolean => row === option || row === 'combined';
  const limit = defineLimit({ name: 'api', rate: { units: RATE_LIMIT, per: '1 s' } });
  const priority = ({ index }: Payload) => (['high', 'low'] as const)[index % 3] ?? 'normal';
  const next = defineJob({ type: 'next', schema: unchecked<Payload>() });
  const job = defineJob({
    type: 'job',
    schema: unchecked<Payload>(),
    ...(row === 'priorities' && { priority }),
    ...(row === 'unique-keys' && { uniqueKey: ownKey }),
    ...(row === 'ordering-keys' && { orderingKey }),
    ...(row === 'fails-once' && { backoff: '10 ms' as const }),
    ...(uses('dedup-keys') && { dedupKey: ownKey }),
    ...(uses('tenants') && { fairShare: tenant }),
    ...(uses('limit') && { limit }),
    run: async ({ payload }, ctx) => {
      if (uses('log')) ctx.log.info('started');
      if (row === 'enqueue') await ctx.enqueue(next, payload);
      if (row === 'combined') await ctx.step('one', () => 1);
      await work(payload);
      if (row === 'finish')
        await ctx.finish(appPool, async (tx) => {
          await tx.query('select 1');
        });
    },
  });
  const list = () => payloads.map((payload) => job.job(payload));
  const parent = defineJob({
    type: 'parent',
    run: async (_, ctx) => {
      await ctx.spawn('all', list());
      await ctx.join('all');
      await work(PARENT);
    },
  });
  const jobs = leasehold({ jobs: [job, parent, next], limits: [limit], logger: SILENT_LOGGER });
  return {
    prepare: () => jobs.runDue(),
    add: () => (row === 'children' ? jobs.enqueue(parent) : jobs.enqueue(list())),
    start: () => jobs.start({ concurrency: SLOTS }),
  };
}

async function openGraphile({ row, payloads, work }: Setup): Promise<System> {
  const { Logger, makeWorkerUtils, run } = await importPeer<Graphile>('graphile-worker');
  const shared = { connectionString, logger: new Logger(() => () => undefined) };
  const utils = await makeWorkerUtils(shared);
  // A local queue of 500 and batched reports are the settings of its own benchmark. A batch takes one job per named queue, so
  // it keeps their order, but then a size below the number of keys was a third faster.
  const size = row === 'ordering-keys' ? 100 : 500;
  const job = async (payload: Payload, helpers: Pick<typeof utils, 'addJob'>): Promise<void> => {
    if (row === 'enqueue') await helpers.addJob('next', payload);
    await work(payload);
  };
  return {
    prepare: () => utils.migrate(),
    add: () =>
      utils.addJobs(
        payloads.map((payload) => ({
          identifier: 'job',
          payload,
          ...(row === 'priorities' && { priority: payload.index % 3 }),
          ...(row === 'dedup-keys' && { jobKey: ownKey(payload) }),
          ...(row === 'ordering-keys' && {
            queueName: orderingKey(payload),
            runAt: inOrder(payload),
          }),
        })),
      ),
    start: () =>
      run({
        ...shared,
        concurrency: SLOTS,
        // Batches need few connections, but each `addJob` takes one.
        maxPoolSize: row === 'enqueue' ? 30 : 10,
        // A fetch finds nothing while all keys are busy, and then it waits for the next poll.
        pollInterval: row === 'ordering-keys' ? 10 : 500,
        parsedCronItems: [],
        taskList: { job },
        preset: {
          worker: { localQueue: { size }, completeJobBatchDelay: 0, failJobBatchDelay: 0 },
        },
      }),
  };
}

/** The jobs of one list would all get the same time, which leaves their order open. */
function inOrder({ index }: Payload): Date {
  return new Date(Date.UTC(2020, 0) + index);
}

async function openPgBoss({ row, payloads, work }: Setup): Promise<System> {
  const { PgBoss } = await importPeer<PgBoss>('pg-boss');
  // Its maintenance and its cron would only slow it down.
  const boss = new PgBoss({ connectionString, max: 11, supervise: false, schedule: false });
  // A worker's slots are idle while it fetches and completes, so a batch holds five jobs per slot. That beat 1 × 1,000 and
  // 10 × 50. With ordering keys, one worker that takes the first job of every key beat two or three workers.
  const [workers, batchSize] = row === 'ordering-keys' ? [1, 1000] : [2, 250];

  const runOne = async (id: string, data: Payload): Promise<void> => {
    if (row === 'enqueue') await boss.send('next', data);
    await work(data);
    if (row !== 'finish') return;
    // Its `transactional` option would hold a connection during the work, and commit a whole batch or nothing.
    const tx = await appPool.connect();
    const executeSql = (text: string, values: unknown[]) => tx.query(text, values);
    await tx.query('begin');
    await tx.query('select 1');
    await boss.complete('job', id, null, { db: { executeSql } });
    await tx.query('commit');
    tx.release();
  };
  const startWorker = async (): Promise<void> => {
    const options = {
      batchSize,
      burstWhenBatchFull: true,
      pollingIntervalSeconds: 0.5, // the least that it allows
      perJobResults: row === 'fails-once', // otherwise one error fails the whole batch
      // It has no fair share. The nearest thing is a cap per tenant, here high enough for full batches.
      ...(row === 'tenants' && { groupConcurrency: 20 }),
    };
    const worker = await boss.work('job', options, async (batch) => {
      const left = batch.values();
      const results: object[] = [];
      const runRest = async (): Promise<void> => {
        for (const { id, data } of left) {
          try {
            await runOne(id, data);
            results.push({ id, status: 'completed' });
          } catch (error) {
            if (!options.perJobResults) throw error;
            results.push({ id, status: 'failed', output: error });
          }
        }
      };
      await Promise.all(Array.from({ length: SLOTS / workers }, runRest));
      return options.perJobResults ? results : undefined;
    });
    // Otherwise a batch that isn't full is followed by a whole polling interval.
    setInterval(() => boss.notifyWorker(worker), 20);
  };
  const node = (data: Payload) => ({ ref: ownKey(data), name: 'job', data });
  return {
    prepare: async () => {
      await boss.start();
      await boss.createQueue('next', {});
      await boss.createQueue('job', {
        ...(row === 'dedup-keys' && { policy: 'stately' }), // one waits and one runs, as with our key
        ...(row === 'ordering-keys' && { policy: 'key_strict_fifo' }),
      });
    },
    add: () =>
      row === 'children'
        ? boss.flow([...payloads.map(node), { ...node(PARENT), dependsOn: payloads.map(ownKey) }])
        : boss.insert(
            'job',
            payloads.map((data) => ({
              data,
              ...(row === 'priorities' && { priority: data.index % 3 }),
              ...(row === 'dedup-keys' && { singletonKey: ownKey(data) }),
              ...(row === 'unique-keys' && { id: idOf(data) }),
              ...(row === 'ordering-keys' && { singletonKey: orderingKey(data), id: idOf(data) }),
              ...(row === 'tenants' && { group: { id: tenant(data) } }),
            })),
          ),
    start: async () => {
      await boss.start();
      // Its own timer, which releases a parent, counts in whole seconds.
      if (row === 'children') setInterval(() => void boss.resolveFlow(), 100);
      return Promise.all(Array.from({ length: workers }, startWorker));
    },
  };
}

/** In pg-boss, the id makes a job unique, and it orders the jobs of one list. */
function idOf({ index }: Payload): string {
  return `00000000-0000-4000-8000-${String(index).padStart(12, '0')}`;
}

async function openBullmq({ row, payloads, work }: Setup): Promise<System> {
  const bullmq = await importPeer<Bullmq>('bullmq');
  bullmq.setDefaultBackendFactory(bullmq.createPostgresBackend);
  // Four workers with small pools were a fifth faster than one worker. A pool of 40 was slower than one of 12.
  const workers = 4;
  const connection = { connectionString, max: 3 };
  const queue = new bullmq.Queue('job', { connection: { ...connection, migrate: true } });
  await queue.waitUntilReady();
  const run = async (job: {
    data: Payload;
    log(line: string): Promise<unknown>;
  }): Promise<void> => {
    // Our handler doesn't wait for its log line before it works, so this one doesn't either.
    await Promise.all([row === 'log' ? job.log('started') : undefined, work(job.data)]);
  };
  return {
    add: () => queue.addBulk(payloads.map((data) => ({ name: 'job', data }))),
    start: () =>
      Promise.all(
        Array.from({ length: workers }, () =>
          new bullmq.Worker('job', run, {
            connection,
            concurrency: SLOTS / workers,
            ...(row === 'limit' && { limiter: { max: RATE_LIMIT, duration: 1000 } }),
          }).waitUntilReady(),
        ),
      ),
  };
}
