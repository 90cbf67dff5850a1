import type pg from 'pg';
import { migrate } from '../../infra/migrate.ts';
import { openBackendTime } from './job-cost/backend-time.ts';
import { BASELINE_COMMIT, baselineCalls, installBaseline } from './job-cost/baseline.ts';
import { BATCHES, createServerLoop, OWNER, TWO_CALLS, type Loop } from './job-cost/loops.ts';
import { openMeter, type Cost } from './job-cost/meter.ts';
import type { BenchDatabase } from './support/bench-database.ts';
import type { Bench, BenchResult } from './support/bench.ts';
import { interleave, type Variant } from './support/rounds.ts';
import { median, ratio, spreadText } from './support/stats.ts';
import { leaseholdCalls } from './support/systems/leasehold-calls.ts';

const CURRENT = 'now';
const IN_SERVER = 'in the routines';
const IN_CLIENT = 'as a client sees it';
const PLACES = [IN_SERVER, IN_CLIENT];

interface Schema<C> {
  readonly name: string;
  readonly loops: readonly Loop<C>[];
  calls(client: pg.Client, owner: string): C;
}

const OLD = { name: BASELINE_COMMIT, loops: [TWO_CALLS], calls: baselineCalls };
const NEW = { name: CURRENT, loops: [TWO_CALLS, BATCHES], calls: leaseholdCalls };

export const jobCost: Bench<{ jobs: number; repeats: number }> = {
  name: 'job-cost',
  summary: `processor time of one backend and WAL bytes per plain job, beside the schema of commit ${BASELINE_COMMIT}`,
  full: { jobs: 300, repeats: 30 },
  short: { jobs: 200, repeats: 7 },
  run: async ({ server, progress }, { jobs, repeats }) => {
    const baseline = await server.database('job_cost_baseline');
    const current = await server.database('job_cost_current');
    try {
      await installBaseline(baseline.pool);
      await migrate({ connectionString: current.url });
      const variants = [
        ...(await variantsOf(OLD, baseline, jobs)),
        ...(await variantsOf(NEW, current, jobs)),
      ];
      return report(
        await interleave(variants, { repeats, warmUps: 1, progress, what: `${jobs} jobs` }),
        await measureRollUp(current),
      );
    } finally {
      // This also ends the measured connections.
      await baseline.drop();
      await current.drop();
    }
  },
};

async function variantsOf<C>(
  schema: Schema<C>,
  database: BenchDatabase,
  jobs: number,
): Promise<Variant<Cost>[]> {
  const client = await database.connect();
  const measure = await openMeter(database, client);
  const calls = schema.calls(client, OWNER);
  const variants: Variant<Cost>[] = [];
  for (const loop of schema.loops) {
    const size = { claims: Math.ceil(jobs / loop.jobsPerClaim), jobsPerClaim: loop.jobsPerClaim };
    const runs = {
      [IN_SERVER]: await createServerLoop(client, loop),
      [IN_CLIENT]: (claims: number) => loop.inClient(calls, claims),
    };
    for (const [place, run] of Object.entries(runs)) {
      variants.push({
        name: `${rowName(schema, loop)}, ${place}`,
        measure: () => measure({ ...size, run }),
      });
    }
  }
  return variants;
}

/** Counts the jobs of all rounds for the charts. Returns µs per job. */
async function measureRollUp(database: BenchDatabase): Promise<number> {
  const page = 10_000;
  const client = await database.connect();
  const { rowCount: jobs } = await client.query('select from leasehold.finished_jobs');
  const usedMicros = await openBackendTime(client);
  const before = await usedMicros();
  while ((await client.query('select where leasehold.roll_up_stats($1) = $1', [page])).rowCount);
  return ((await usedMicros()) - before) / Number(jobs);
}

function report(rounds: ReadonlyMap<string, readonly Cost[]>, rollUpMicros: number): BenchResult {
  const rows = [OLD, NEW].flatMap((schema) => schema.loops.map((loop) => rowName(schema, loop)));
  const costs = (row: string, place: string): readonly Cost[] =>
    rounds.get(`${row}, ${place}`) ?? [];
  const micros = (row: string, place: string): number[] =>
    costs(row, place).map((cost) => cost.micros);
  const walBytes = (row: string): number =>
    median(PLACES.flatMap((place) => costs(row, place)).map((cost) => cost.walBytes));
  const before = rowName(OLD, TWO_CALLS);
  const share = (row: string, place: string): number =>
    median(micros(row, place).map((used, round) => ratio(used, micros(before, place)[round] ?? 0)));
  const single = rowName(NEW, TWO_CALLS);
  const lone = median(micros(single, IN_SERVER));
  return {
    tables: [
      {
        title: 'Cost per job: µs of processor time of one backend, median (min–max), and WAL bytes',
        columns: ['calls', ...PLACES, 'WAL bytes'],
        rows: rows.map((row) => [
          row,
          ...PLACES.map((place) => spreadText(micros(row, place))),
          walBytes(row),
        ]),
      },
      {
        title: `Processor time ÷ that of "${before}" in the same round, median`,
        columns: ['calls', ...PLACES],
        rows: rows.map((row) => [row, ...PLACES.map((place) => share(row, place))]),
      },
      {
        title: `µs per job ${IN_SERVER}, with the roll-up for the charts`,
        columns: ['claim and completion', 'roll-up', 'together'],
        rows: [[lone, rollUpMicros, lone + rollUpMicros]],
      },
    ],
    targets: [
      { name: 'WAL bytes per job', measured: walBytes(single), bound: 1300, kind: 'most' },
      {
        name: `processor time per job ${IN_SERVER}, ${BATCHES.name} ÷ ${BASELINE_COMMIT}`,
        measured: share(rowName(NEW, BATCHES), IN_SERVER),
        bound: 0.1,
        kind: 'most',
      },
    ],
    charts: [
      {
        kind: 'bar',
        title: 'Processor time of one Postgres backend per job',
        description: `In the routines: ${rows.map((row) => `${row} ${Math.round(median(micros(row, IN_SERVER)))} µs`).join('; ')}.`,
        x: { label: 'where the time is measured' },
        y: { label: 'µs per job' },
        series: rows.map((name) => ({
          name,
          points: PLACES.map((place) => ({ x: place, y: median(micros(name, place)) })),
        })),
      },
    ],
    notes: [
      `"${IN_SERVER}" is a loop in the server that commits after each call. "${IN_CLIENT}" adds the backend's time to receive, parse, plan and answer unnamed statements from pg.`,
      'Adding the job, vacuum and flushing the WAL are not included.',
      'Postgres writes full-page images only after a checkpoint. That affects few rounds, so the median of the WAL bytes leaves them out.',
    ],
  };
}

function rowName(schema: { readonly name: string }, loop: Loop<never>): string {
  return `${schema.name}: ${loop.name}`;
}
