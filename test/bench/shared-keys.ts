import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';
import * as z from 'zod';

import { defineJob } from '../../functions/package/index.ts';
import { leasehold } from '../../functions/package/node.ts';
import { migrate } from '../../infra/migrate.ts';
import type { BenchServer } from './support/bench-database.ts';
import type { Bench } from './support/bench.ts';
import { interleave } from './support/rounds.ts';
import { median, spreadText } from './support/stats.ts';

const PRODUCERS = 8;
const LEAST_RATIO = 0.8;
const NO_KEYS = 'no keys';

const common = { schema: z.string(), run: () => null };
const JOBS = {
  [NO_KEYS]: defineJob({ ...common, type: 'plain' }),
  orderingKey: defineJob({ ...common, type: 'ordered', orderingKey: (key) => key }),
  fairShare: defineJob({ ...common, type: 'fair', fairShare: (key) => key }),
};

interface Round {
  readonly commitsPerSecond: number;
  readonly failures: number;
}

export const sharedKeys: Bench<{ openMs: readonly number[]; seconds: number; repeats: number }> = {
  name: 'shared-keys',
  summary: 'how many transactions eight producers commit if they share two keys, beside a worker',
  full: { openMs: [20, 200], seconds: 4, repeats: 7 },
  short: { openMs: [20], seconds: 1, repeats: 1 },
  run: async ({ server, progress }, { openMs, seconds, repeats }) => {
    const results = [];
    for (const ms of openMs) {
      const variants = Object.entries(JOBS).map(([name, job]) => ({
        name,
        measure: () => measure(server, job, ms, seconds),
      }));
      const rounds = await interleave(variants, {
        repeats,
        warmUps: 0,
        progress,
        what: `${ms} ms`,
      });
      const ratesOf = (name: string) => rounds.get(name)?.map((one) => one.commitsPerSecond) ?? [];
      for (const [name, own] of rounds) {
        const ratio = median(ratesOf(name)) / median(ratesOf(NO_KEYS));
        const failures = own.reduce((sum, one) => sum + one.failures, 0);
        results.push({ name, ms, rates: ratesOf(name), ratio, failures });
      }
    }
    return {
      tables: [
        {
          title:
            'Each transaction adds a job for both keys. Half of the producers do so in the opposite order',
          columns: [
            'keys',
            'open for, ms',
            'commits per second, median (min–max)',
            '÷ no keys',
            'failed',
          ],
          rows: results.map((one) => [
            one.name,
            one.ms,
            spreadText(one.rates),
            one.ratio,
            one.failures,
          ]),
        },
      ],
      targets: results
        .filter(({ name }) => name !== NO_KEYS)
        .map(({ name, ms, ratio }) => ({
          name: `commits of ${ms} ms: ${name} ÷ no keys`,
          measured: ratio,
          bound: LEAST_RATIO,
          kind: 'least',
        })),
    };
  },
};

async function measure(
  server: BenchServer,
  job: (typeof JOBS)[keyof typeof JOBS],
  openMs: number,
  seconds: number,
): Promise<Round> {
  const database = await server.database('shared_keys');
  await migrate({ connectionString: database.url });
  const pool = new pg.Pool({ connectionString: database.url, max: PRODUCERS });
  const workerPool = new pg.Pool({ connectionString: database.url });
  // Dropping the database ends connections that are still closing.
  for (const one of [pool, workerPool]) one.on('error', () => undefined);
  const jobs = leasehold({ jobs: [job], database: workerPool });
  const worker = await jobs.start();
  let commits = 0;
  let failures = 0;
  try {
    // The first job creates the queue.
    await jobs.enqueue(job, 'a');
    const begun = performance.now();
    const produce = async ([first, second]: readonly [string, string]): Promise<void> => {
      while (performance.now() - begun < seconds * 1000) {
        await jobs
          .transaction(pool, async (tx) => {
            await jobs.enqueue(job, first, { tx });
            await sleep(openMs);
            await jobs.enqueue(job, second, { tx });
          })
          .then(
            () => (commits += 1),
            () => (failures += 1),
          );
      }
    };
    await Promise.all(
      Array.from({ length: PRODUCERS }, (_, i) => produce(i % 2 === 0 ? ['a', 'b'] : ['b', 'a'])),
    );
    return { commitsPerSecond: (1000 * commits) / (performance.now() - begun), failures };
  } finally {
    await worker.stop();
    await Promise.all([pool.end(), workerPool.end()]);
    await database.drop();
  }
}
