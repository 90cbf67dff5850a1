/** Runs one load on one system: in a new process, on a fresh copy of a filled database. */
import { mkdirSync, readdirSync, readFileSync, symlinkSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { build } from 'esbuild';
import type pg from 'pg';

import { freePort } from '../../../infra/dev/processes.ts';
import { AUTH_SECRET } from '../../hosts/support/host.ts';
import { createApp } from '../../hosts/package/support/app.ts';
import type { App } from '../../hosts/package/support/app.ts';
import { startAppProcess, TIMEOUT_MS, type AppProcess } from '../support/app-process.ts';
import type { BenchDatabase, BenchServer } from '../support/bench-database.ts';
import { PEERS } from '../support/peer-module.ts';
import { monotonicMs, splitRun, type Phases } from '../support/phases.ts';
import type { AppOptions, Commands } from './app.ts';
import type { Load, SystemName } from './loads.ts';

/** The unit of the times in `/proc/<pid>/stat`. */
const TICK_MICROS = 10_000;

/** Each returns a row until the database has the completions of all jobs. */
const OPEN_JOB: Readonly<Record<SystemName, string>> = {
  leasehold: 'select from leasehold.job_state limit 1',
  'leasehold-wake-url': 'select from leasehold.job_state limit 1',
  graphile: 'select from graphile_worker._private_jobs limit 1',
  'graphile-batched': 'select from graphile_worker._private_jobs limit 1',
  'pg-boss': `select from pgboss.job where state <> 'completed' limit 1`,
  dbos: `select from dbos.workflow_status where status <> 'SUCCESS' limit 1`,
};

export interface Trial {
  readonly app: App;
  readonly server: BenchServer;
  readonly system: SystemName;
  readonly load: Load;
  readonly jobs: number;
}

/** What this machine doesn't show is `NaN`. */
export interface Measured extends Phases {
  readonly jobsPerSecond: number;
  readonly nodeMicrosPerJob: number;
  readonly postgresMicrosPerJob: number;
  readonly peakMegabytes: number;
  /** From the call that adds a job to the start of its handler, in ms. Only for a `latency` load. */
  readonly latencies: readonly number[];
}

/** Creates an app with the packed package and the peers. `entry` becomes its `app.js`, in plain JavaScript, because stripping types costs memory. */
export async function installApp(entry = new URL('app.ts', import.meta.url)): Promise<App> {
  const app = await createApp({}, ['pg']);
  linkPeers(app);
  await build({
    entryPoints: [fileURLToPath(entry)],
    outfile: join(app.folder, 'app.js'),
    bundle: true,
    platform: 'node',
    format: 'esm',
    external: ['pg'],
  });
  return app;
}

/** Creates a database with the schema of the installed package. */
export async function createMigrated(server: BenchServer, app: App): Promise<BenchDatabase> {
  const database = await server.database('migrated');
  await migrateWith(app, database);
  return database;
}

/** Installs the schema of the installed package, which `TEST_PACKAGE` can make differ from the sources. */
export async function migrateWith(app: App, database: BenchDatabase): Promise<void> {
  await app.run('node', ['node_modules/.bin/leasehold', 'migrate'], { DATABASE_URL: database.url });
}

export function linkPeers(app: App): void {
  for (const peer of PEERS) {
    const link = join(app.folder, 'node_modules', peer);
    mkdirSync(dirname(link), { recursive: true });
    symlinkSync(fileURLToPath(new URL(`../node_modules/${peer}`, import.meta.url)), link);
  }
}

/** Creates the database that each round copies: with the system's tables and the backlog, vacuumed and analyzed. */
export async function createTemplate(trial: Trial): Promise<BenchDatabase> {
  const template = await trial.server.database(`template_${trial.system}`);
  if (trial.system.startsWith('leasehold')) await migrateWith(trial.app, template);
  const producer = await startProcess(trial, template, await freePort());
  await producer.call('fill');
  await producer.end();
  const client = await template.connect();
  await client.query('vacuum (analyze)');
  await client.end();
  return template;
}

export async function measure(trial: Trial, template: BenchDatabase): Promise<Measured> {
  const { system, load, jobs } = trial;
  const database = await trial.server.database('package', template);
  const port = await freePort();
  const observer = await database.connect();
  const processes: AppProcess<Commands>[] = [];
  try {
    const worker = await startProcess(trial, database, port);
    processes.push(worker);
    const producer = load.kind === 'latency' ? await startProcess(trial, database, port) : worker;
    processes.push(producer);
    const postgresMicros = await openPostgresTime(observer);
    if (load.kind !== 'backlog') await worker.call('start');

    const before = { postgres: postgresMicros(), node: await worker.call('processorMicros') };
    const begunAt = monotonicMs();
    await producer.call(
      ({ backlog: 'start', steps: 'addAll', latency: 'addSlowly' } as const)[load.kind],
    );
    const { warmAt, latencies } = await worker.call('untilAllRan');
    while ((await observer.query(OPEN_JOB[system])).rowCount !== 0) {
      if (monotonicMs() - begunAt > TIMEOUT_MS)
        throw new Error(`${system} ran all jobs of ${load.name}, but did not complete them.`);
      await sleep(2);
    }
    const endedAt = monotonicMs();
    return {
      jobsPerSecond: jobs / ((endedAt - begunAt) / 1000),
      ...splitRun(jobs, load.concurrency, { begunAt, warmAt, endedAt }),
      nodeMicrosPerJob: ((await worker.call('processorMicros')) - before.node) / jobs,
      postgresMicrosPerJob: (postgresMicros() - before.postgres) / jobs,
      peakMegabytes: readPeakMegabytes(worker.pid),
      latencies,
    };
  } finally {
    for (const { end } of processes) await end();
    await observer.end();
    await database.drop();
  }
}

function startProcess(
  { app, system, load, jobs }: Trial,
  database: BenchDatabase,
  port: number,
): Promise<AppProcess<Commands>> {
  const options: AppOptions = { system, load: load.name, jobs, port };
  return startAppProcess(app.folder, options, {
    DATABASE_URL: database.url,
    ...(system === 'dbos' && { NODE_OPTIONS: '--no-deprecation' }), // DBOS uses an old form of `pg`
    ...(system === 'leasehold-wake-url' && { LEASEHOLD_AUTH_SECRET: AUTH_SECRET }),
  });
}

/**
 * Returns a function that reads the µs of processor time of the whole server: its backends, its background processes, and those
 * that have ended. The observer's own backend is left out.
 */
export async function openPostgresTime(observer: pg.Client): Promise<() => number> {
  const { rows } = await observer.query<{ pid: number; name: string }>(
    'select pg_backend_pid() as pid, current_database() as name',
  );
  const { pid = 0, name = '' } = rows[0] ?? {};
  // If Postgres runs somewhere else, another process of this machine can have the same id.
  if (!readProc(pid, 'cmdline').includes(name)) return () => Number.NaN;
  // The fields have the numbers of `man proc_pid_stat`. The second one is a name, which may hold spaces.
  const stat = (id: number, field: number): number =>
    Number(readProc(id, 'stat').split(') ').at(-1)?.split(' ')[field - 3]);
  const postmaster = stat(pid, 4);
  return () =>
    readdirSync('/proc')
      .map(Number)
      .filter((id) => id > 0 && id !== pid && (id === postmaster || stat(id, 4) === postmaster))
      .map((id) => (Number.parseInt(readProc(id, 'schedstat'), 10) || 0) / 1000)
      .reduce(
        (sum, micros) => sum + micros,
        (stat(postmaster, 16) + stat(postmaster, 17)) * TICK_MICROS,
      );
}

/** Not `maxRSS`, which a process inherits from its parent. */
export function readPeakMegabytes(pid: number): number {
  return Number(/VmHWM:\s*(\d+)/.exec(readProc(pid, 'status'))?.[1]) / 1024;
}

/** Empty if the process has ended, or if this is not Linux. */
function readProc(pid: number, file: string): string {
  try {
    return readFileSync(`/proc/${pid}/${file}`, 'utf8');
  } catch {
    return '';
  }
}
