import pg from 'pg';

import { leasehold } from '../../../functions/package/node.ts';
import { migrate } from '../../../infra/migrate.ts';
import { openBackendTime } from '../job-cost/backend-time.ts';
import type { BenchContext, BenchResult } from '../support/bench.ts';
import { interleave } from '../support/rounds.ts';
import { median, spreadText } from '../support/stats.ts';
import { fillHistory, fillTag } from './fill-history.ts';

/** One job in this many has the tag. */
const SHARE = 50;

/** Times `jobs.count` for a tag, whose jobs were either added together or over a whole week. */
export async function measureCount(
  { server, progress }: BenchContext,
  among: number,
  repeats: number,
): Promise<BenchResult> {
  const database = await server.database('count');
  const { pool } = database;
  // With a single connection, the processor time of one backend covers all work of a call.
  const appPool = new pg.Pool({ connectionString: database.url, max: 1, idleTimeoutMillis: 0 });
  appPool.on('error', () => undefined); // dropping the database closes the connection
  try {
    await migrate({ connectionString: database.url, log: () => undefined });
    progress.show(`writing the history of ${among} jobs`);
    await fillHistory(pool, among, '7 days');
    const tagged = Math.floor(among / SHARE);
    await fillTag(pool, 'together', tagged, 1);
    await fillTag(pool, 'spread', tagged, SHARE);
    await database.settle();

    const jobs = leasehold({ jobs: [], database: appPool });
    const usedMicros = await openBackendTime(appPool);
    const time = async (tag: string) => {
      const before = await usedMicros();
      const begun = performance.now();
      const { total, capped } = await jobs.count({ tag });
      if (total !== tagged || capped) throw new Error(`Counted ${total} of ${tagged} jobs.`);
      return { ms: performance.now() - begun, postgresMs: ((await usedMicros()) - before) / 1000 };
    };
    const tags = { together: 'added together', spread: 'spread over the week' };
    const rounds = await interleave(
      Object.entries(tags).map(([tag, name]) => ({ name, measure: () => time(tag) })),
      { repeats, warmUps: 1, progress, what: 'one count' },
    );
    return {
      tables: [
        {
          title: `Counting a tag's ${tagged} jobs by state, among ${among} finished jobs, in ms: median of the rounds (min–max)`,
          columns: ['the jobs were', 'jobs.count', 'processor time of Postgres'],
          rows: [...rounds].map(([name, times]) => [
            name,
            spreadText(
              times.map(({ ms }) => ms),
              0,
            ),
            spreadText(
              times.map(({ postgresMs }) => postgresMs),
              0,
            ),
          ]),
        },
      ],
      targets: [...rounds].map(([name, times]) => ({
        name: `count of a tag, ${name}`,
        measured: median(times.map(({ ms }) => ms)),
        bound: 100,
        kind: 'most',
        unit: 'ms',
      })),
    };
  } finally {
    await appPool.end();
    await database.drop();
  }
}
