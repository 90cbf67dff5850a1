import pg from 'pg';
import { uuidv7 } from 'uuidv7';

import { migrate } from '../../infra/migrate.ts';
import { enqueue } from '../../shared/jobs/enqueue.ts';
import { openBackendTime } from './job-cost/backend-time.ts';
import type { Graphile } from './package/systems.ts';
import type { BenchDatabase } from './support/bench-database.ts';
import type { Bench } from './support/bench.ts';
import { importPeer } from './support/peer-module.ts';
import { interleave } from './support/rounds.ts';
import { median, ratio, spreadText } from './support/stats.ts';
import { directSql, leaseholdCalls, QUEUE } from './support/systems/leasehold-calls.ts';

/** One system on one connection. */
interface System {
  readonly connection: pg.Client | pg.Pool;
  add(index: number): Promise<unknown>;
  /** Claims and completes all jobs, one at a time. */
  drain(): Promise<unknown>;
}

export const loneJob: Bench<{ jobs: number; repeats: number }> = {
  name: 'lone-job',
  summary:
    'processor time of Postgres for a job that is added, claimed and completed alone, beside graphile-worker',
  full: { jobs: 200, repeats: 15 },
  short: { jobs: 100, repeats: 3 },
  run: async ({ server, progress }, { jobs, repeats }) => {
    const [ours, theirs] = [await server.database('lone'), await server.database('lone_graphile')];
    try {
      const [leasehold, graphile] = [await openLeasehold(ours), await openGraphile(theirs)];
      const variants = [
        { name: 'Leasehold', measure: () => measure(leasehold, jobs) },
        { name: 'graphile-worker', measure: () => measure(graphile, jobs) },
      ];
      const what = `${jobs} jobs`;
      const rounds = await interleave(variants, { repeats, warmUps: 1, progress, what });
      const [own = [], peer = []] = rounds.values();
      return {
        tables: [
          {
            title: 'µs of processor time of one backend per job, median (min–max)',
            columns: ['system', 'enqueue', 'claim and complete', 'together'],
            rows: [...rounds].map(([name, costs]) => [
              name,
              ...(['add', 'drain', 'all'] as const).map((part) =>
                spreadText(costs.map((cost) => cost[part])),
              ),
            ]),
          },
        ],
        targets: [
          {
            name: 'processor time of Postgres for a lone job ÷ graphile-worker',
            measured: median(own.map(({ all }, round) => ratio(all, peer[round]?.all ?? 0))),
            bound: 1,
            kind: 'most',
          },
        ],
        charts: [],
        notes: ['Each system sends its own statements, over one direct connection.'],
      };
    } finally {
      await ours.drop();
      await theirs.drop();
    }
  },
};

const ignore = (): void => undefined;

async function measure(system: System, jobs: number) {
  const usedMicros = await openBackendTime(system.connection);
  const start = await usedMicros();
  for (let index = 0; index < jobs; index += 1) await system.add(index);
  const added = await usedMicros();
  await system.drain();
  const end = await usedMicros();
  return { add: (added - start) / jobs, drain: (end - added) / jobs, all: (end - start) / jobs };
}

async function openLeasehold(database: BenchDatabase): Promise<System> {
  await migrate({ connectionString: database.url });
  const connection = await database.connect();
  const sql = directSql(connection);
  const calls = leaseholdCalls(connection, 'bench', sql);
  return {
    connection,
    add: (index) => {
      const job = { id: uuidv7(), queue: QUEUE, type: QUEUE, payload: { index } };
      return enqueue(sql, { job, actor: 'bench' });
    },
    drain: async () => {
      for (let job = await calls.claim(); job; job = await calls.claim()) await calls.complete(job);
    },
  };
}

async function openGraphile(database: BenchDatabase): Promise<System> {
  const graphile = await importPeer<Graphile & { runOnce(options: object): Promise<void> }>(
    'graphile-worker',
  );
  const pgPool = new pg.Pool({ connectionString: database.url, max: 1, idleTimeoutMillis: 0 });
  // Dropping the database ends this connection.
  pgPool.on('error', ignore).on('connect', (client) => client.on('error', ignore));
  const options = { pgPool, logger: new graphile.Logger(() => ignore) };
  const utils = await graphile.makeWorkerUtils(options);
  await utils.migrate();
  const taskList = { [QUEUE]: ignore };
  return {
    connection: pgPool,
    add: (index) => utils.addJob(QUEUE, { index }),
    drain: () => graphile.runOnce({ ...options, taskList, noHandleSignals: true }),
  };
}
