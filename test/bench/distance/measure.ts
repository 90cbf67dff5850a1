/** Runs one row on one system: at each distance in a new process, on a fresh copy of a filled database. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { BenchDatabase, BenchServer } from '../support/bench-database.ts';
import { median } from '../support/stats.ts';
import type { Hosts, Running } from './hosts.ts';
import type { Observed, Row, SystemName } from './rows.ts';

const POLL_MS = 15;
const TIMEOUT_MS = 30_000;
const MAX_GAP_MS = 100;

/** The jobs that have not succeeded. */
const OUR_OPEN_JOBS = 'leasehold.job_state';
const PEERS_OPEN_JOBS: Partial<Record<SystemName, string>> = {
  graphile: 'graphile_worker._private_jobs',
  'pg-boss': `pgboss.job where state <> 'completed'`,
  bullmq: `bullmq.job where state <> 'completed'`,
  dbos: `dbos.workflow_status where status <> 'SUCCESS'`,
  openworkflow: `openworkflow.workflow_runs where status <> 'completed'`,
};

export interface Stage {
  readonly server: BenchServer;
  readonly hosts: Hosts;
  /** An empty database with Leasehold's schema. */
  readonly migrated: BenchDatabase;
}

export type Sizes = {
  /** The distances, in ms. */
  roundTrips: readonly number[];
  /** After this time, the rate of a backlog comes from the jobs that are done. */
  seconds: number;
  /** Jobs of a latency row, after one that warms up. */
  samples: number;
};

interface Figures {
  /** The median latency, or for a backlog, the time that a slot needs per job. */
  readonly ms: number;
  readonly invocationsPerJob: number;
}

export interface Measured extends Figures {
  readonly row: Row;
  readonly system: SystemName;
  readonly roundTripMs: number;
}

export async function measureRow(
  { server, hosts, migrated }: Stage,
  system: SystemName,
  row: Row,
  sizes: Sizes,
): Promise<Measured[]> {
  const isFunction = system === 'workerd' || system === 'cron-host';
  const template = await server.database(
    'distance_template',
    system in PEERS_OPEN_JOBS ? undefined : migrated,
  );
  const results: Measured[] = [];
  try {
    const producer = await hosts.start({
      system: isFunction ? 'leasehold' : system,
      row,
      url: template.url,
      roundTripMs: 0,
    });
    await producer.call('fill', row.backlog ?? 0);
    await producer.stop();
    const client = await template.connect();
    await client.query('vacuum (analyze)');
    await client.end();

    for (const roundTripMs of sizes.roundTrips) {
      const database = await server.database('distance', template);
      const deadline = Date.now() + TIMEOUT_MS + (sizes.seconds + 3 * sizes.samples) * 1000;
      const countOpen = async (): Promise<number> => {
        if (Date.now() > deadline)
          throw new Error(
            `${system} did not complete the jobs of ${row.name} at ${roundTripMs} ms.`,
          );
        const { rows } = await database.pool.query<{ count: string }>(
          `select count(*) from ${PEERS_OPEN_JOBS[system] ?? OUR_OPEN_JOBS}`,
        );
        return Number(rows[0]?.count);
      };
      let app: Running | undefined;
      try {
        if ((await countOpen()) !== (row.backlog ?? 0))
          throw new Error(`${system} has the wrong backlog for ${row.name}.`);
        app = await hosts.start({ system, row, url: database.url, roundTripMs });
        const figures = await (row.backlog === undefined
          ? measureLatency(app, countOpen, sizes.samples)
          : measureBacklog(app, countOpen, row, sizes.seconds));
        results.push({ row, system, roundTripMs, ...figures });
      } finally {
        await app?.stop();
        await database.drop();
      }
    }
    return results;
  } finally {
    await template.drop();
  }
}

async function measureLatency(
  app: Running,
  countOpen: () => Promise<number>,
  samples: number,
): Promise<Figures> {
  const runOne = async (index: number): Promise<void> => {
    await app.call('add', index);
    while ((await countOpen()) > 0) await sleep(POLL_MS);
    await sleep(MAX_GAP_MS * Math.random());
  };
  await app.call('start');
  await runOne(0);
  const before = await app.invocations();
  for (let index = 1; index <= samples; index += 1) await runOne(index);
  // The request that adds a job is the app's own.
  const invocationsPerJob = ((await app.invocations()) - before) / samples - 1;
  const { latencies } = (await app.call('observed')) as Observed;
  if (latencies.length !== samples + 1)
    throw new Error(`${samples + 1} jobs gave ${latencies.length} times.`);
  return { ms: median(latencies.slice(1)), invocationsPerJob };
}

/**
 * The first quarter of the jobs warms up, because opening a connection takes several round trips. The time runs from the start
 * of the next handler to the last completion that the database shows.
 */
async function measureBacklog(
  app: Running,
  countOpen: () => Promise<number>,
  { name, backlog = 0, slots }: Row,
  seconds: number,
): Promise<Figures> {
  let last = { done: 0, at: 0 };
  const watch = async (): Promise<number> => {
    let until = Infinity;
    while (last.done < backlog && Date.now() < until) {
      await sleep(POLL_MS);
      const done = backlog - (await countOpen());
      if (done === last.done) continue;
      last = { done, at: Date.now() };
      until = Math.min(until, last.at + seconds * 1000);
    }
    return app.invocations();
  };
  const [invocations] = await Promise.all([watch(), app.call('start')]);
  const { starts, peak } = (await app.call('observed')) as Observed;
  if (peak > slots) throw new Error(`${peak} jobs of ${name} ran at once, in ${slots} slots.`);
  const warmUps = Math.round(last.done / 4 / slots) * slots;
  return {
    ms: ((last.at - Number(starts[warmUps])) * slots) / (last.done - warmUps),
    invocationsPerJob: invocations / last.done,
  };
}
