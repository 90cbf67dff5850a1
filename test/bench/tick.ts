import { createCore, type Runtime } from '../../functions/app/leasehold.ts';
import { createIdlePlatform } from '../../functions/app/resident.ts';
import { migrate } from '../../infra/migrate.ts';
import { tick } from '../../shared/dispatch/dispatcher.ts';
import type { Platform } from '../../shared/dispatch/platform.ts';
import { runWork } from '../../shared/dispatch/work.ts';
import { defineJob } from '../../shared/handlers/define-job.ts';
import { openBackendTime } from './job-cost/backend-time.ts';
import type { BenchDatabase } from './support/bench-database.ts';
import type { Bench } from './support/bench.ts';
import { interleave } from './support/rounds.ts';
import { spreadText } from './support/stats.ts';
import { directSql } from './support/systems/leasehold-calls.ts';

const TYPES = 10;

export const tickCost: Bench<{ jobs: number; repeats: number }> = {
  name: 'tick',
  summary: 'processor time of Postgres for a lone job of a function, with the tick that follows it',
  full: { jobs: 30, repeats: 9 },
  short: { jobs: 10, repeats: 3 },
  run: async ({ server, progress }, { jobs, repeats }) => {
    const database = await server.database('tick');
    try {
      const variants = [{ name: 'tick', measure: await openApp(database, jobs) }];
      const rounds = await interleave(variants, {
        repeats,
        warmUps: 1,
        progress,
        what: `${jobs} jobs`,
      });
      const [costs = []] = rounds.values();
      return {
        tables: [
          {
            title: 'µs of processor time of one backend, median (min–max)',
            columns: ['a job and its tick', 'an idle tick'],
            rows: [
              [spreadText(costs.map(({ job }) => job)), spreadText(costs.map(({ idle }) => idle))],
            ],
          },
        ],
        targets: [],
        notes: [
          `A warm function with ${TYPES} job types and no onAlert, over one direct connection, with JIT off.`,
        ],
      };
    } finally {
      await database.drop();
    }
  },
};

/** Starts a function whose timer never fires. Returns what measures one round. */
async function openApp(database: BenchDatabase, count: number) {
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
  const runtime: Runtime = core.createRuntime({ env: {}, sql: directSql(connection) });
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
