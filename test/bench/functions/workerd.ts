/**
 * Races Leasehold against the minimal queue on workerd. Everything shares this machine's cores, so the measuring side is kept
 * light: it has no model of Cloudflare's limits, no observer, and a SQL endpoint that only passes statements on.
 */
import { once } from 'node:events';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { json } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';

import type { App } from '../../hosts/package/support/app.ts';
import { startWorker } from '../../support/start-worker.ts';
import { openDatabaseTime } from '../job-cost/backend-time.ts';
import { migrateWith } from '../package/measure.ts';
import { TIMEOUT_MS } from '../support/app-process.ts';
import type { BenchDatabase } from '../support/bench-database.ts';
import type { BenchContext } from '../support/bench.ts';
import { interleave } from '../support/rounds.ts';
import { median } from '../support/stats.ts';
import { bundle } from './bundle.ts';
import { ROUND_TRIP_MS } from './loads.ts';
import type { Billed, SystemName, WorkerdLoad } from './loads.ts';
import { runList, runStatement, type Statement } from './statement.ts';

const POOL_SIZE = 20;
const POLL_MS = 150;
const CLAIM = /leasehold\.claim_(as_app|after_report)\(|skip locked/;
const WARM_UP: readonly WorkerdLoad[] = [
  { name: 'warm-up', jobs: 180, jobMs: 0, slots: 10 },
  { name: 'warm-up', jobs: 5, jobMs: 0, slots: 1, hasKey: true },
];
const OPTIONS = { leasehold: {}, several: { plan: 'paid', jobsPerInvocation: 20 }, minimal: {} };
const MINIMAL_SCHEMA = `
  create table jobs (id bigserial primary key, payload jsonb, token int default 0, run_at timestamptz default clock_timestamp());
  create index on jobs (run_at);
  create table steps (job_id bigint, name int, primary key (job_id, name));`;
const APP_SCHEMA = 'create table receipts (added_at bigint)';

/** The counts of `Billed` are per job. */
export interface Measured extends Billed {
  /** From the call that adds the list to the end of the last handler. */
  readonly jobsPerSecond: number;
  /** From the call that adds a job to the start of its handler, as a median. */
  readonly startMs: number;
  readonly peak: number;
  readonly statements: number;
  /** Each worker begins with a claim, so by default this also counts the workers' invocations. */
  readonly claims: number;
  /** The processor time of Postgres's backends for each job, with its enqueue and its wake-ups. */
  readonly postgresMicros: number;
}

export interface Race {
  readonly load: WorkerdLoad;
  /** By system. */
  readonly rounds: ReadonlyMap<string, readonly Measured[]>;
}

interface Plan {
  readonly loads: readonly WorkerdLoad[];
  readonly systems: readonly SystemName[];
  readonly repeats: number;
  readonly scale: number;
}

/** What `/take` returns. See `test/hosts/cloudflare/workers/race.ts`. */
interface Recorded extends Billed {
  readonly runs: readonly { addedAt: number; startedAt: number; endedAt: number }[];
  readonly peak: number;
}

type Endpoint = Awaited<ReturnType<typeof startEndpoint>>;

/** Loads with the same limits share one warm deployment of each system. */
export async function raceOnWorkerd(
  { server, progress }: BenchContext,
  app: App,
  { loads, systems, repeats, scale }: Plan,
): Promise<Race[]> {
  const races: Race[] = [];
  const template = await server.database('functions');
  const stops: (() => Promise<unknown>)[] = [];
  const stopAll = async (): Promise<void> => {
    for (const stop of stops.splice(0).reverse()) await stop();
  };
  const deploy = async (system: SystemName, { maxConcurrency, connections, plan }: WorkerdLoad) => {
    progress.show(`workerd: starting and warming up ${system}`);
    const isMinimal = system === 'minimal';
    const database = await server.database(`functions_${system}`, isMinimal ? undefined : template);
    stops.push(() => database.drop());
    await database.pool.query(isMinimal ? MINIMAL_SCHEMA + APP_SCHEMA : APP_SCHEMA);
    const endpoint = await startEndpoint(database, connections);
    stops.push(endpoint.close);
    const observer = await database.connect();
    stops.push(() => observer.end());
    // The other figures also work with a Postgres on another machine.
    const readMicros = await openDatabaseTime(observer).catch(() => async () => NaN);
    const entry = `test/hosts/cloudflare/workers/race-${isMinimal ? 'minimal' : 'leasehold'}.ts`;
    const external = ['cloudflare:*', 'node:*'];
    const worker = await startWorker({
      build: {
        name: system,
        compatibilityDate: '2026-11-17',
        compatibilityFlags: [],
        code: await bundle(app, entry, { conditions: ['workerd'], external }),
        vars: { OPTIONS: JSON.stringify({ plan, ...OPTIONS[system], maxConcurrency }) },
        classes: isMinimal ? [] : ['LeaseholdTimer'],
      },
      env: { DATABASE_URL: endpoint.url },
      log: (line) => progress.print(`${system}: ${line}`),
    });
    stops.push(worker.stop);
    const run = (load: WorkerdLoad) => measure(system, worker.url, endpoint, readMicros, load);
    for (const load of WARM_UP) await run({ ...load, jobs: Math.ceil(load.jobs * scale) });
    return { name: system, run };
  };
  try {
    await migrateWith(app, template);
    const groups = Map.groupBy(loads, (load) =>
      [load.maxConcurrency, load.connections, load.plan].join(),
    );
    for (const group of groups.values()) {
      const deployed = [];
      for (const system of systems) deployed.push(await deploy(system, group[0] as WorkerdLoad));
      for (const load of group) {
        const variants = deployed.map(({ name, run }) => ({ name, measure: () => run(load) }));
        const options = { repeats, warmUps: 0, progress, what: `workerd, ${load.name}` };
        races.push({ load, rounds: await interleave(variants, options) });
      }
      await stopAll();
    }
    return races;
  } finally {
    await stopAll();
    await template.drop();
  }
}

async function measure(
  system: SystemName,
  url: string,
  { state }: Endpoint,
  readMicros: () => Promise<number>,
  load: WorkerdLoad,
): Promise<Measured> {
  const { name, jobs, gapMs, roundTripMs = ROUND_TRIP_MS } = load;
  const call = async <Value>(path: string, body?: object): Promise<Value> => {
    const response = await fetch(
      url + path,
      body && { method: 'POST', body: JSON.stringify(body) },
    );
    if (!response.ok) throw new Error(`${system} failed under ${name}: ${await response.text()}`);
    return (await response.json()) as Value;
  };
  const handlers = load.kind === 'fails-once' ? 2 * jobs : jobs;
  await call('/take');
  await readMicros();
  Object.assign(state, { roundTripMs, statements: 0, claims: 0 });
  const deadline = Date.now() + TIMEOUT_MS;
  if (gapMs === undefined) await call('/add', load);
  else
    for (let added = 0; added < jobs; added += 1) {
      await call('/add', { ...load, jobs: 1 });
      await sleep(gapMs);
    }
  while ((await call<number>('/done')) < handlers && Date.now() < deadline) await sleep(POLL_MS);
  // The last reports and the wake-ups that follow them belong to this round's counts.
  await sleep(200 + 4 * roundTripMs);

  const { runs, peak, objectRequests, storageWrites } = await call<Recorded>('/take');
  if (runs.length !== handlers)
    throw new Error(`${system} ran ${runs.length} handlers for the ${jobs} jobs of ${name}.`);
  const ms = Math.max(...runs.map(({ addedAt, endedAt }) => endedAt - addedAt));
  return {
    jobsPerSecond: (1000 * jobs) / ms,
    startMs: median(runs.map(({ addedAt, startedAt }) => startedAt - addedAt)),
    peak,
    statements: state.statements / jobs,
    claims: state.claims / jobs,
    postgresMicros: (await readMicros()) / jobs,
    objectRequests: objectRequests / jobs,
    storageWrites: storageWrites / jobs,
  };
}

/** Neon's `/sql`, with a pool and without prepared statements. */
async function startEndpoint({ url }: BenchDatabase, max = POOL_SIZE) {
  const pool = new pg.Pool({ connectionString: url, max, idleTimeoutMillis: 0 });
  pool.on('error', () => undefined); // dropping the database closes its connections
  const state = { roundTripMs: 0, statements: 0, claims: 0 };
  const respond = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
    const statement = (await json(request)) as Statement | { queries: Statement[] };
    state.statements += 1;
    if ('query' in statement && CLAIM.test(statement.query)) state.claims += 1;
    await sleep(state.roundTripMs);
    const { status, body } = await ('queries' in statement
      ? runList(pool, statement.queries)
      : runStatement(pool, statement));
    response.writeHead(status).end(body);
  };
  // Without a timeout, workerd never picks a connection that we are about to close.
  const server = createServer({ keepAliveTimeout: 0 }, (request, response) => {
    respond(request, response).catch(() => response.destroy());
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return {
    url: `postgres://app:unused@127.0.0.1:${(server.address() as AddressInfo).port}/app`,
    state,
    close: async (): Promise<void> => {
      server.close();
      server.closeAllConnections();
      await pool.end();
    },
  };
}
