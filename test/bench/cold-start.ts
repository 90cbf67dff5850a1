import { migrate } from '../../infra/migrate.ts';
import { installApp } from './package/measure.ts';
import type { Bench } from './support/bench.ts';
import { interleave } from './support/rounds.ts';
import { median, ratio, spreadText } from './support/stats.ts';

const OURS = 'leasehold/node';
const BOSS = 'pg-boss';
const FIRST_JOB = 'leasehold/node, and adding a first job';
const WITH_PG = 'leasehold/node and pg';
/** What each process does, by its label. pg-boss imports `pg` at once, and Leasehold with its first query. */
const PROGRAMS: Readonly<Record<string, string>> = {
  [OURS]: `await import('leasehold'); await import('leasehold/node');`,
  'leasehold/serverless': `await import('leasehold'); await import('leasehold/serverless');`,
  [WITH_PG]: `await import('leasehold'); await import('leasehold/node'); await import('pg');`,
  [BOSS]: `await import('pg-boss');`,
  'graphile-worker': `await import('graphile-worker');`,
  [FIRST_JOB]: `const job = (await import('leasehold')).defineJob({ type: 'ping' });
    await (await import('leasehold/node')).leasehold({ jobs: [job] }).enqueue(job);`,
};

export const coldStart: Bench<{ repeats: number }> = {
  name: 'cold-start',
  summary:
    'the processor time of importing the packed package in a new process, beside other queues',
  full: { repeats: 21 },
  short: { repeats: 3 },
  run: async ({ server, progress }, { repeats }) => {
    progress.show('building and installing the package');
    const app = await installApp();
    const database = await server.database('cold_start');
    try {
      await migrate({ connectionString: database.url });
      const variants = Object.entries(PROGRAMS).map(([name, code], at) => {
        const report =
          'const { user, system } = process.cpuUsage(before); console.log((user + system) / 1000); process.exit();';
        app.write({ [`start-${at}.js`]: `const before = process.cpuUsage();\n${code}\n${report}` });
        const measure = async (): Promise<number> =>
          Number(await app.run('node', [`start-${at}.js`], { DATABASE_URL: database.url }));
        return { name, measure };
      });
      const rounds = await interleave(variants, { repeats, warmUps: 1, progress, what: 'imports' });
      const toBoss = (name: string): number =>
        ratio(median(rounds.get(name) ?? []), median(rounds.get(BOSS) ?? []));
      return {
        tables: [
          {
            title: 'Processor time in ms, median (min–max)',
            columns: ['what a new process does', 'ms', '÷ pg-boss'],
            rows: [...rounds].map(([name, times]) => [
              name,
              spreadText(times),
              toBoss(name).toFixed(2),
            ]),
          },
        ],
        targets: [
          {
            name: `importing ${OURS} ÷ ${BOSS}`,
            measured: toBoss(OURS),
            bound: 1,
            kind: 'most',
          },
        ],
      };
    } finally {
      await database.drop();
      app.remove();
    }
  },
};
