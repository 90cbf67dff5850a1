/** Set `BENCH_BEFORE` to a checkout of an older commit, with its packages installed, to compare the two. */
import { execFileSync } from 'node:child_process';
import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';

import type * as Core from '../../functions/app/leasehold.ts';
import type * as Resident from '../../functions/app/resident.ts';
import type * as Migrate from '../../infra/migrate.ts';
import type * as Dispatcher from '../../shared/dispatch/dispatcher.ts';
import type { Platform } from '../../shared/dispatch/platform.ts';
import type * as Tasks from '../../shared/dispatch/tasks.ts';
import type * as Define from '../../shared/handlers/define-job.ts';
import { openBackendTime } from './job-cost/backend-time.ts';
import type { BenchDatabase } from './support/bench-database.ts';
import type { Bench } from './support/bench.ts';
import { interleave } from './support/rounds.ts';
import { median, ratio, spreadText } from './support/stats.ts';
import { directSql } from './support/systems/leasehold-calls.ts';

const TYPES = 10;

export const tickCost: Bench<{ jobs: number; repeats: number }> = {
  name: 'tick',
  summary: 'processor time of Postgres for a lone job of a function, with the tick that follows it',
  full: { jobs: 30, repeats: 9 },
  short: { jobs: 10, repeats: 3 },
  run: async ({ server, progress }, { jobs, repeats }) => {
    const checkouts = new Map([['this code', resolve(import.meta.dirname, '../..')]]);
    const before = process.env['BENCH_BEFORE'];
    if (before) {
      const commit = execFileSync('git', ['rev-parse', '--short', 'HEAD'], { cwd: before });
      checkouts.set(`commit ${String(commit).trim()}`, before);
    }
    const databases: BenchDatabase[] = [];
    try {
      const variants = [];
      for (const [name, root] of checkouts) {
        const database = await server.database(`tick_${databases.length}`);
        databases.push(database);
        variants.push({ name, measure: await openApp(root, database, jobs) });
      }
      const rounds = await interleave(variants, {
        repeats,
        warmUps: 1,
        progress,
        what: `${jobs} jobs`,
      });
      const [own = [], ...older] = rounds.values();
      return {
        tables: [
          {
            title: 'µs of processor time of one backend, median (min–max)',
            columns: ['code', 'a job and its tick', 'an idle tick'],
            rows: [...rounds].map(([name, costs]) => [
              name,
              spreadText(costs.map(({ job }) => job)),
              spreadText(costs.map(({ idle }) => idle)),
            ]),
          },
        ],
        targets: older.map((costs) => ({
          name: 'processor time of Postgres for a lone job with its tick ÷ the older commit',
          measured: median(own.map(({ job }, round) => ratio(job, costs[round]?.job ?? 0))),
          bound: 0.75,
          kind: 'most' as const,
        })),
        charts: [],
        notes: [
          `A warm function with ${TYPES} job types and no onAlert, over one direct connection, with JIT off.`,
        ],
      };
    } finally {
      for (const database of databases) await database.drop();
    }
  },
};

/** Starts the code of a checkout as a function whose timer never fires. Returns what measures one round. */
async function openApp(root: string, database: BenchDatabase, count: number) {
  const load = <Module>(path: string) =>
    import(pathToFileURL(resolve(root, path)).href) as Promise<Module>;
  const { migrate } = await load<typeof Migrate>('infra/migrate.ts');
  const { createCore } = await load<typeof Core>('functions/app/leasehold.ts');
  const { createIdlePlatform } = await load<typeof Resident>('functions/app/resident.ts');
  const { tick } = await load<typeof Dispatcher>('shared/dispatch/dispatcher.ts');
  const { runWork } = await load<typeof Tasks>('shared/dispatch/tasks.ts');
  const { defineJob } = await load<typeof Define>('shared/handlers/define-job.ts');
  await migrate({ connectionString: database.url });
  const connection = await database.connect();
  await connection.query('set jit = off');
  const usedMicros = await openBackendTime(connection);

  const mail = defineJob({ type: 'mail', run: () => undefined });
  const others = Array.from({ length: TYPES - 1 }, (_, index) =>
    defineJob({ type: `other-${index}`, run: () => undefined }),
  );
  const core = createCore(
    { name: 'shop', jobs: [mail, ...others], logger: { ...console, info: () => undefined } },
    { options: [], mount: undefined, getInvocation: async () => ({ runtime, platform }) },
  );
  const runtime: Core.Runtime = core.createRuntime({ env: {}, sql: directSql(connection) });
  const background: Promise<unknown>[] = [];
  const platform: Platform = {
    ...createIdlePlatform(runtime, 'bench'),
    waitUntil: (task) => void background.push(task),
  };
  const runJob = async () => {
    await core.jobs.enqueue(mail);
    const [ended] = await runWork(runtime.createDeps(platform), { queue: 'mail' });
    if (ended?.outcome !== 'succeeded') throw new Error('The job has not run.');
  };
  const measure = async (beforeTick?: () => Promise<void>) => {
    const start = await usedMicros();
    for (let index = 0; index < count; index += 1) {
      await beforeTick?.();
      await tick(runtime.createDeps(platform));
      while (background.length > 0) await background.pop();
    }
    return ((await usedMicros()) - start) / count;
  };
  return async () => ({ job: await measure(runJob), idle: await measure() });
}
