import pg from 'pg';

import { leasehold } from '../../functions/package/node.ts';
import { migrate } from '../../infra/migrate.ts';
import { MAX_ROLL_UP_EVENTS } from '../../shared/stats/roll-up.ts';
import { measureCount } from './dashboard/count.ts';
import {
  fillAdded,
  fillHistory,
  fillLimits,
  fillWorkflow,
  fillYoungQueue,
} from './dashboard/fill-history.ts';
import { pageCalls } from './dashboard/page-calls.ts';
import { openBackendTime } from './job-cost/backend-time.ts';
import type { BenchDatabase } from './support/bench-database.ts';
import type { Bench, BenchContext, BenchResult } from './support/bench.ts';
import { interleave } from './support/rounds.ts';
import { median, spreadText } from './support/stats.ts';

const TARGET = { bound: 200, kind: 'most', unit: 'ms' } as const;
const HOURS = 7 * 24;

type Parameters = { cases: readonly string[]; jobs: number; countAmong: number; repeats: number };

export const dashboard: Bench<Parameters> = {
  name: 'dashboard',
  summary: 'time of the API calls of each dashboard page, and of a count by tag; only Leasehold',
  full: { cases: ['pages', 'count'], jobs: 100_000, countAmong: 1_000_000, repeats: 7 },
  short: { cases: ['pages', 'count'], jobs: 5_000, countAmong: 5_000, repeats: 3 },
  run: async (context, { cases, jobs, countAmong, repeats }) => {
    const results: BenchResult[] = [];
    if (cases.includes('pages')) results.push(await measurePages(context, jobs, repeats));
    if (cases.includes('count')) results.push(await measureCount(context, countAmong, repeats));
    return {
      tables: results.flatMap(({ tables }) => tables),
      targets: results.flatMap(({ targets }) => targets),
      notes: results.flatMap(({ notes = [] }) => notes),
    };
  },
};

async function measurePages(
  { server, progress }: BenchContext,
  jobs: number,
  repeats: number,
): Promise<BenchResult> {
  const database = await server.database('dashboard');
  const { pool } = database;
  // With a single connection, the processor time of one backend covers all work of a call.
  const appPool = new pg.Pool({ connectionString: database.url, max: 1, idleTimeoutMillis: 0 });
  appPool.on('error', () => undefined); // dropping the database closes the connection
  try {
    await migrate({ connectionString: database.url, log: () => undefined });
    progress.show(`writing the history of ${jobs} jobs`);
    await pool.query(
      `insert into leasehold.queues (name) select 'queue-' || generate_series(0, 5)`,
    );
    await fillHistory(pool, jobs, `${HOURS} hours`);
    await database.settle();
    const weekMicros = await rollUp(database);
    await fillHistory(pool, jobs / HOURS, '1 hour');
    const hourMicros = await rollUp(database);
    const { rows } = await pool.query<{ id: string }>(
      'select id from leasehold.jobs order by id offset $1 limit 2',
      [Math.floor(jobs / 2)],
    );
    const [jobId = '', adderId = ''] = rows.map(({ id }) => id);
    await fillAdded(pool, adderId, jobs / 10);
    await fillLimits(pool, jobs / 10);
    await fillWorkflow(pool, jobId, jobs / 10);
    await rollUp(database);
    // Just too few events for a roll-up, so every read has to count them.
    await fillHistory(pool, 270, '30 min');
    await fillYoungQueue(pool);
    await database.settle();

    const app = leasehold({
      jobs: [],
      database: appPool,
      access: () => ({ name: 'bench', scopes: 'everything' }),
    });
    const usedMicros = await openBackendTime(appPool);
    const time = async (path: string) => {
      const before = await usedMicros();
      const begun = performance.now();
      const answer = await app.fetch(new Request(`https://bench.test/leasehold/v1/${path}`));
      const text = await answer.text();
      if (!answer.ok) throw new Error(`${path} answered ${answer.status}: ${text}`);
      return {
        ms: performance.now() - begun,
        postgresMs: ((await usedMicros()) - before) / 1000,
      };
    };
    const pages = Object.entries(pageCalls(jobId, adderId));
    const rounds = await interleave(
      pages.flatMap(([, paths]) => paths.map((name) => ({ name, measure: () => time(name) }))),
      { repeats, warmUps: 1, progress, what: 'one call' },
    );
    const times = (path: string, kind: 'ms' | 'postgresMs' = 'ms') =>
      (rounds.get(path) ?? []).map((round) => round[kind]);
    await rollUp(database);
    await fillHistory(pool, jobs / HOURS, '1 hour');
    const { ms: catchUpMs } = await time('stats?range=24h');
    return {
      tables: [
        {
          title: `One call in ms, with ${jobs} finished jobs: median of the rounds (min–max)`,
          columns: ['page', 'call', 'at the API', 'processor time of Postgres'],
          rows: pages.flatMap(([page, paths]) =>
            paths.map((path) => [
              page,
              path,
              spreadText(times(path), 0),
              spreadText(times(path, 'postgresMs'), 0),
            ]),
          ),
        },
        {
          title: 'Processor time of Postgres for the roll-up',
          columns: ['new jobs', 'µs per finished job'],
          rows: [
            ['of a week', Math.round(weekMicros / jobs)],
            ['of an hour, on a new connection', Math.round(hourMicros / (jobs / HOURS))],
          ],
        },
      ],
      targets: [
        ...pages.map(([page, paths]) => ({
          name: `slowest call of ${page}`,
          measured: Math.max(...paths.map((path) => median(times(path)))),
          ...TARGET,
        })),
        { name: 'first chart after an hour without a pass', measured: catchUpMs, ...TARGET },
      ],
      notes: [
        'The app runs in this process. Lists and searches are timed for their first page, which may not reach the oldest job.',
        `The job has ${jobs / 10} children, and a loop with as many iterations. Another has enqueued as many jobs.`,
        `The limit has ${jobs / 10} keys. As many jobs wait for it, and as many for their tenant's turn.`,
        'There are no schedules, outbox events or changes by people.',
      ],
    };
  } finally {
    await appPool.end();
    await database.drop();
  }
}

/** Rolls up all new events, and returns the µs of processor time that Postgres needed. */
async function rollUp(database: BenchDatabase): Promise<number> {
  const client = await database.connect();
  try {
    const usedMicros = await openBackendTime(client);
    const before = await usedMicros();
    for (;;) {
      await client.query('select leasehold.roll_up_stats($1)', [MAX_ROLL_UP_EVENTS]);
      const rest = await client.query(
        'select from leasehold.uncounted_events(pg_snapshot_xmax(pg_current_snapshot()), 1)',
      );
      if (rest.rowCount === 0) return (await usedMicros()) - before;
    }
  } finally {
    await client.end();
  }
}
