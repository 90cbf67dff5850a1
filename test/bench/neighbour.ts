import type { App } from '../hosts/package/support/app.ts';
import { delayDatabase } from '../hosts/support/database-proxy.ts';
import type { AppOptions, Commands } from './neighbour/app.ts';
import { ROWS, type Row } from './neighbour/rows.ts';
import { createMigrated, installApp } from './package/measure.ts';
import { startAppProcess, type AppProcess } from './support/app-process.ts';
import type { BenchDatabase } from './support/bench-database.ts';
import type { Bench, BenchResult, Target } from './support/bench.ts';
import { interleave, type Variant } from './support/rounds.ts';
import { median, spreadText } from './support/stats.ts';

const ALL_ROWS = Object.keys(ROWS) as Row[];

/** One round. The times are the medians of its samples. */
interface Measured {
  readonly jobMs: number;
  readonly enqueueMs: number;
  readonly samples: number;
  /** Shows if the healthy job is only fast because the backlog crawls. */
  readonly backlogPerSecond: number;
}

export const neighbour: Bench<
  Omit<AppOptions, 'row'> & { rows: readonly Row[]; roundTrips: readonly number[]; repeats: number }
> = {
  name: 'neighbour',
  summary: 'a healthy job beside a backlog that succeeds, fails, dies or waits, in one process',
  full: {
    rows: ALL_ROWS,
    roundTrips: [5, 50],
    repeats: 3,
    jobs: 20_000,
    warmUpSeconds: 1.5,
    seconds: 1.5,
  },
  short: {
    rows: ALL_ROWS,
    roundTrips: [5],
    repeats: 1,
    jobs: 8000,
    warmUpSeconds: 0.1,
    seconds: 0.2,
  },
  run: async ({ server, progress }, { rows, roundTrips, repeats, ...sizes }) => {
    progress.show('building and installing the package');
    const app = await installApp(new URL('neighbour/app.ts', import.meta.url));
    const migrated = await createMigrated(server, app);
    const templates = new Map([['none', migrated]]);
    try {
      const variants: Variant<Measured>[] = [];
      for (const row of rows) {
        const options = { row, ...sizes };
        // Most rows differ only in their handler, so they can copy the same backlog.
        const kind = row === 'none' || row === 'children-die' ? row : 'plain';
        const template =
          templates.get(kind) ?? (await server.database(`neighbour_${kind}`, migrated));
        if (!templates.has(kind)) {
          progress.show(`${row}: adding the backlog`);
          templates.set(kind, template);
          await fill(app, template, options);
        }
        for (const ms of roundTrips) {
          variants.push({
            name: `${row} at ${ms} ms`,
            measure: async () => {
              const database = await server.database('neighbour', template);
              try {
                return await measure(app, database, ms, options);
              } finally {
                await database.drop();
              }
            },
          });
        }
      }
      const rounds = await interleave(variants, {
        repeats,
        warmUps: 0,
        progress,
        what: 'neighbour',
      });
      return report(rows, roundTrips, (row, ms, figure) =>
        (rounds.get(`${row} at ${ms} ms`) ?? []).map((round) => round[figure]),
      );
    } finally {
      for (const template of templates.values()) await template.drop();
      app.remove();
    }
  },
};

async function fill(app: App, template: BenchDatabase, options: AppOptions): Promise<void> {
  const producer = await startAppProcess<Commands>(app.folder, options, {
    DATABASE_URL: template.url,
  });
  await producer.call('fill');
  await producer.end();
  const client = await template.connect();
  await client.query('vacuum (analyze)');
  await client.end();
}

async function measure(
  app: App,
  { url, pool }: BenchDatabase,
  roundTripMs: number,
  options: AppOptions,
): Promise<Measured> {
  const { row } = options;
  // The parents have run in the template, so its copy runs no jobs until it is adopted.
  if (row === 'children-die') await pool.query(`select leasehold.adopt('production', false)`);
  const proxy = await delayDatabase(url, roundTripMs);
  let worker: AppProcess<Commands> | undefined;
  try {
    worker = await startAppProcess<Commands>(app.folder, options, { DATABASE_URL: proxy.url });
    await worker.call('start');
    const begun = performance.now();
    const samples = await worker.call('sample');
    await worker.end();
    await pool.query('select'); // connects, so that both clocks are read at about the same time
    const seconds = (performance.now() - begun) / 1000;

    const { rows } = await pool.query<{ ended: number; recent: number; unclaimed: number }>(
      `select
         count(*)::int as ended,
         count(*) filter (where ended_at > now() - make_interval(secs => $1))::int as recent,
         (select count(*)::int from leasehold.job_state where queue = 'backlog' and fencing_token = 0) as unclaimed
       from leasehold.attempts
       where ${ROWS[row]} and job_id not in (select id from leasehold.jobs where queue <> 'backlog')`,
      [seconds],
    );
    const { ended = 0, recent = 0, unclaimed = 0 } = rows[0] ?? {};
    if (row !== 'none' && unclaimed === 0)
      throw new Error(`The backlog of ${row} ran out before the last sample. Raise --jobs.`);
    if (row !== 'none' && ended === 0)
      throw new Error(`In the backlog of ${row}, no attempt ended with ${ROWS[row]}.`);
    return {
      jobMs: median(samples.map(({ jobMs }) => jobMs)),
      enqueueMs: median(samples.map(({ enqueueMs }) => enqueueMs)),
      samples: samples.length,
      backlogPerSecond: recent / seconds,
    };
  } finally {
    await worker?.end();
    proxy.close();
  }
}

function report(
  rows: readonly Row[],
  roundTrips: readonly number[],
  rounds: (row: Row, ms: number, figure: keyof Measured) => number[],
): BenchResult {
  const slowdown = (row: Row, ms: number): number =>
    median(rounds(row, ms, 'jobMs')) / median(rounds('succeeds', ms, 'jobMs'));
  const troubled = rows.filter((row) => row !== 'none' && row !== 'succeeds');
  return {
    tables: roundTrips.map((ms) => ({
      title: `A healthy job of three steps, with the database ${ms} ms away`,
      columns: [
        'backlog',
        'ms, median (min–max)',
        '÷ succeeds',
        'its enqueue, ms',
        'samples per round',
        'backlog, jobs per second',
      ],
      rows: rows.map((row) => [
        row,
        spreadText(rounds(row, ms, 'jobMs')),
        slowdown(row, ms),
        median(rounds(row, ms, 'enqueueMs')),
        median(rounds(row, ms, 'samples')),
        median(rounds(row, ms, 'backlogPerSecond')),
      ]),
    })),
    targets: roundTrips
      .flatMap((ms) =>
        troubled.map((row): Target => ({
          name: `${row} at ${ms} ms, time of a healthy job ÷ beside successes`,
          measured: slowdown(row, ms),
          bound: 2,
          kind: 'most',
        })),
      )
      .filter(({ measured }) => !Number.isNaN(measured)),
  };
}
