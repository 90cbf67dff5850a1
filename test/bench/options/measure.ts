/** Runs one row on one system. One process adds the jobs to a new database, and another one runs them. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { App } from '../../hosts/package/support/app.ts';
import { startDatabaseProxy } from '../../hosts/support/database-proxy.ts';
import { createMigrated, openPostgresTime, readPeakMegabytes } from '../package/measure.ts';
import { startAppProcess, TIMEOUT_MS, type AppProcess } from '../support/app-process.ts';
import type { BenchDatabase, BenchServer } from '../support/bench-database.ts';
import { monotonicMs, splitRun, type Phases } from '../support/phases.ts';
import type { AppOptions, Commands } from './app.ts';
import { SLOTS, type SystemName } from './rows.ts';

/** Where a system keeps its jobs. graphile-worker deletes those that have succeeded. */
const JOBS: Readonly<Record<SystemName, { open: string; succeeded?: string }>> = {
  leasehold: {
    open: 'leasehold.job_state',
    succeeded: `leasehold.finished_jobs where state = 'succeeded'`,
  },
  graphile: { open: 'graphile_worker._private_jobs' },
  'pg-boss': {
    open: `pgboss.job where state <> 'completed'`,
    succeeded: `pgboss.job where state = 'completed'`,
  },
  bullmq: {
    open: `bullmq.job where state <> 'completed'`,
    succeeded: `bullmq.job where state = 'completed'`,
  },
};

export interface Stage {
  readonly server: BenchServer;
  readonly app: App;
  /** For each system, a database without jobs, which each round copies. */
  readonly templates: ReadonlyMap<SystemName, BenchDatabase>;
  readonly roundTrip: number;
}

/** What this machine doesn't show is `NaN`. */
export interface Measured extends Phases {
  readonly jobsPerSecond: number;
  readonly postgresMicrosPerJob: number;
  readonly statementsPerJob: number;
  readonly addMicrosPerJob: number;
  readonly peakMegabytes: number;
}

export async function createTemplate(
  server: BenchServer,
  app: App,
  system: SystemName,
): Promise<BenchDatabase> {
  if (system === 'leasehold') return createMigrated(server, app);
  const template = await server.database(`template_${system}`);
  const options: AppOptions = { system, row: 'plain', jobs: 0 };
  // graphile-worker and BullMQ run their many migrations when the process starts. pg-boss has one, and runs it in `prepare`.
  await (await startAppProcess(app.folder, options, { DATABASE_URL: template.url })).end();
  return template;
}

export async function measure(
  { server, app, templates, roundTrip }: Stage,
  options: AppOptions,
): Promise<Measured> {
  const { system, row, jobs } = options;
  const database = await server.database('options', templates.get(system));
  const observer = await database.connect();
  const proxy = await startDatabaseProxy(database.url, roundTrip);
  const start = () => startAppProcess<Commands>(app.folder, options, { DATABASE_URL: proxy.url });
  const count = async (from: string): Promise<number> =>
    Number(
      (await observer.query<{ count: string }>(`select count(*) from ${from}`)).rows[0]?.count,
    );
  let worker: AppProcess<Commands> | undefined;
  try {
    const producer = await start();
    const addMs = await producer.call('add');
    await producer.end();
    [worker] = await Promise.all([start(), observer.query('analyze')]);

    const postgresMicros = await openPostgresTime(observer);
    const before = { postgres: postgresMicros(), statements: proxy.responses() };
    // Our parent adds its children while it runs, so in that row, adding is part of every system's time.
    const begunAt = monotonicMs() - (row === 'children' ? addMs : 0);
    const warmAt = await worker.call('runAll');
    const { open, succeeded } = JOBS[system];
    // Nobody runs the jobs that the `enqueue` row adds.
    while ((await count(open)) !== (row === 'enqueue' ? jobs : 0)) {
      if (monotonicMs() - begunAt > TIMEOUT_MS)
        throw new Error(`${system} ran all jobs of ${row}, but did not complete them.`);
      await sleep(5);
    }
    const endedAt = monotonicMs();
    const measured = {
      jobsPerSecond: jobs / ((endedAt - begunAt) / 1000),
      // A system may fail all jobs before the first one succeeds, so that row has no steady phase.
      ...splitRun(jobs, SLOTS, {
        begunAt,
        warmAt: row === 'fails-once' ? Number.NaN : warmAt,
        endedAt,
      }),
      postgresMicrosPerJob: (postgresMicros() - before.postgres) / jobs,
      statementsPerJob: (proxy.responses() - before.statements) / jobs,
      addMicrosPerJob: row === 'children' ? Number.NaN : (addMs * 1000) / jobs,
      peakMegabytes: readPeakMegabytes(worker.pid),
    };
    if (succeeded !== undefined && (await count(succeeded)) !== jobs + (row === 'children' ? 1 : 0))
      throw new Error(`${system} ended the jobs of ${row}, but not all of them succeeded.`);
    return measured;
  } finally {
    await worker?.end();
    proxy.close();
    await observer.end();
    await database.drop();
  }
}
