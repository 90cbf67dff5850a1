import { setTimeout as sleep } from 'node:timers/promises';

import { defineJob } from '../../functions/package/index.ts';
import { migrate } from '../../infra/migrate.ts';
import type { Bench } from './support/bench.ts';
import { median, spreadText } from './support/stats.ts';

const LIBRARIES = [
  'pg',
  'postgres',
  'Neon over a WebSocket',
  'Drizzle over pg',
  'Kysely',
  'Prisma 7',
  'Knex',
  'TypeORM',
  'Sequelize',
  'MikroORM',
];
/** So that the worker and the poll of one job don't find the next. */
const QUIET_MS = 300;

export const txBench: Bench<{ openMs: number; repeats: number }> = {
  name: 'tx',
  summary: 'how soon after the commit a job starts that was added with { tx }, for each library',
  full: { openMs: 20, repeats: 11 },
  short: { openMs: 20, repeats: 1 },
  run: async ({ server }, { openMs, repeats }) => {
    // Loaded here, so that other benchmarks don't carry ten libraries.
    const { openDriver } = await import('../engine/transaction/support/drivers.ts');
    const { HOSTS } = await import('../engine/transaction/support/hosts.ts');
    let onStart: (time: number) => void;
    const job = defineJob({ type: 'mail', run: () => onStart(performance.now()) });
    const results: { host: string; library: string; times: number[] }[] = [];
    for (const [name, startHost] of Object.entries(HOSTS)) {
      const database = await server.database('tx');
      await migrate({ connectionString: database.url });
      const host = await startHost({ jobs: [job], database: database.pool });
      for (const library of LIBRARIES) {
        const driver = await openDriver(library, database.url);
        const times = [];
        for (let round = 0; round < repeats; round += 1) {
          await sleep(QUIET_MS);
          const started = new Promise<number>((resolve) => (onStart = resolve));
          const commitAt = await host.request(() =>
            driver.begin(async ({ tx }) => {
              await host.jobs.enqueue(job, undefined, { tx });
              await sleep(openMs);
              return performance.now();
            }),
          );
          times.push((await started) - commitAt);
        }
        await driver.close();
        results.push({ host: name, library, times });
      }
      await host.stop();
      await database.drop();
    }
    return {
      tables: [
        {
          title: `From sending the commit to the handler. The transaction stays open for ${openMs} ms after the call`,
          columns: ['host', 'library', 'ms, median (min–max)'],
          rows: results.map(({ host, library, times }) => [host, library, spreadText(times)]),
        },
      ],
      targets: Object.keys(HOSTS).map((name) => ({
        name: `start after the commit on ${name}, slowest library`,
        measured: Math.max(
          ...results.filter(({ host }) => host === name).map(({ times }) => median(times)),
        ),
        bound: 100,
        kind: 'most',
        unit: 'ms',
      })),
      notes: [
        'The function runs the job in the invocation that has added it, so no launch is included.',
      ],
    };
  },
};
