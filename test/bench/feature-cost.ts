import { migrate } from '../../infra/migrate.ts';
import { FEATURES, PLAIN } from './feature-cost/features.ts';
import { openMeter, type FullCost } from './feature-cost/meter.ts';
import { maintenanceVariants } from './feature-cost/maintenance.ts';
import type { BenchDatabase } from './support/bench-database.ts';
import type { Bench } from './support/bench.ts';
import { interleave, type Variant } from './support/rounds.ts';
import { median, spreadText } from './support/stats.ts';
import { directSql, plainSql } from './support/systems/leasehold-calls.ts';

/** A vacuum invalidates plans, and Postgres plans a statement up to six times before it keeps the plan. */
const WARM_UP_JOBS = 8;
const COLUMNS = ['what', 'µs, median (min–max)', 'WAL bytes'];

export const featureCost: Bench<{ jobs: number; repeats: number }> = {
  name: 'feature-cost',
  summary: 'processor time, WAL and disk for the whole life of a job, per feature',
  full: { jobs: 200, repeats: 7 },
  short: { jobs: 50, repeats: 1 },
  run: async ({ server, progress }, { jobs, repeats }) => {
    const measure = async (
      what: string,
      variants: (database: BenchDatabase) => Promise<Variant<FullCost>[]>,
    ) => {
      const database = await server.database(`cost_of_${what}`);
      try {
        await migrate({ connectionString: database.url });
        return [
          ...(await interleave(await variants(database), { repeats, warmUps: 1, progress, what })),
        ];
      } finally {
        await database.drop();
      }
    };
    const features = await measure('features', (database) => featureVariants(database, jobs));
    const maintenance = await measure('maintenance', maintenanceVariants);
    return {
      tables: [
        {
          title: 'Add, claim and complete: cost per job',
          columns: [...COLUMNS, 'disk bytes'],
          // Files grow by whole pages, so the mean is more exact than the median.
          rows: features.map(([name, costs]) => [
            ...row(name, costs),
            costs.reduce((sum, cost) => sum + cost.diskBytes, 0) / costs.length,
          ]),
        },
        {
          title: 'Maintenance: cost per plain job',
          columns: COLUMNS,
          rows: maintenance.map(([name, costs]) => row(name, costs)),
        },
      ],
      targets: [],
      notes: [
        'Times are processor time of one backend. Statements are not prepared, as behind a pooler or over HTTP, unless the row says so.',
        'Flushing the WAL, full-page images after checkpoints and reads from disk are not included.',
      ],
    };
  },
};

async function featureVariants(
  database: BenchDatabase,
  jobs: number,
): Promise<Variant<FullCost>[]> {
  const { pool } = database;
  const client = await database.connect();
  const meter = await openMeter(pool, client);
  // Real tables are not empty, and Postgres plans differently for empty ones.
  await pool.query(
    `select leasehold.enqueue(leasehold.new_job_id(), 'backlog', 'bench', '{}') from generate_series(1, 1000)`,
  );
  return [
    ...FEATURES.map((feature) => ({ ...feature, sql: plainSql(client) })),
    { ...PLAIN, name: 'plain, prepared statements', sql: directSql(client) },
  ].map(({ name, settings = {}, run, sql }, index) => ({
    name,
    measure: async () => {
      const queue = `queue-${index}`;
      await pool.query('select leasehold.configure_queue($1, $2)', [queue, settings]);
      await pool.query('vacuum (analyze) leasehold.job_state');
      await run(sql, queue, WARM_UP_JOBS);
      return await meter(jobs, () => run(sql, queue, jobs));
    },
  }));
}

function row(name: string, costs: readonly FullCost[]): (string | number)[] {
  return [
    name,
    spreadText(costs.map((cost) => cost.micros)),
    median(costs.map((cost) => cost.walBytes)),
  ];
}
