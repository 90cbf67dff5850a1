import { migrate } from '../../infra/migrate.ts';
import { openBackendTime } from './job-cost/backend-time.ts';
import { BATCHES, createServerLoop, OWNER, TWO_CALLS } from './job-cost/loops.ts';
import { openMeter, type Cost } from './job-cost/meter.ts';
import type { BenchDatabase } from './support/bench-database.ts';
import type { Bench, BenchResult } from './support/bench.ts';
import { interleave, type Variant } from './support/rounds.ts';
import { median, spreadText } from './support/stats.ts';
import { leaseholdCalls } from './support/systems/leasehold-calls.ts';

const IN_SERVER = 'in the routines';
const IN_CLIENT = 'as a client sees it';
const PLACES = [IN_SERVER, IN_CLIENT];
const LOOPS = [TWO_CALLS, BATCHES];

export const jobCost: Bench<{ jobs: number; repeats: number }> = {
  name: 'job-cost',
  summary: 'processor time of one backend and WAL bytes per plain job',
  full: { jobs: 300, repeats: 30 },
  short: { jobs: 200, repeats: 7 },
  run: async ({ server, progress }, { jobs, repeats }) => {
    const database = await server.database('job_cost');
    try {
      await migrate({ connectionString: database.url });
      const variants = await createVariants(database, jobs);
      return report(
        await interleave(variants, { repeats, warmUps: 1, progress, what: `${jobs} jobs` }),
        await measureRollUp(database),
      );
    } finally {
      // This also ends the measured connections.
      await database.drop();
    }
  },
};

async function createVariants(database: BenchDatabase, jobs: number): Promise<Variant<Cost>[]> {
  const client = await database.connect();
  const measure = await openMeter(database, client);
  const calls = leaseholdCalls(client, OWNER);
  const variants: Variant<Cost>[] = [];
  for (const loop of LOOPS) {
    const size = { claims: Math.ceil(jobs / loop.jobsPerClaim), jobsPerClaim: loop.jobsPerClaim };
    const runs = {
      [IN_SERVER]: await createServerLoop(client, loop),
      [IN_CLIENT]: (claims: number) => loop.inClient(calls, claims),
    };
    for (const [place, run] of Object.entries(runs)) {
      variants.push({
        name: `${loop.name}, ${place}`,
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
  const rows = LOOPS.map(({ name }) => name);
  const costs = (row: string, place: string): readonly Cost[] =>
    rounds.get(`${row}, ${place}`) ?? [];
  const micros = (row: string, place: string): number[] =>
    costs(row, place).map((cost) => cost.micros);
  const walBytes = (row: string): number =>
    median(PLACES.flatMap((place) => costs(row, place)).map((cost) => cost.walBytes));
  const single = TWO_CALLS.name;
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
        title: `µs per job ${IN_SERVER}, with the roll-up for the charts`,
        columns: ['claim and completion', 'roll-up', 'together'],
        rows: [[lone, rollUpMicros, lone + rollUpMicros]],
      },
    ],
    targets: [{ name: 'WAL bytes per job', measured: walBytes(single), bound: 1300, kind: 'most' }],
    notes: [
      `"${IN_SERVER}" is a loop in the server that commits after each call. "${IN_CLIENT}" adds the backend's time to receive, parse, plan and answer unnamed statements from pg.`,
      'Adding the job, vacuum and flushing the WAL are not included.',
      'Postgres writes full-page images only after a checkpoint. That affects few rounds, so the median of the WAL bytes leaves them out.',
    ],
  };
}
