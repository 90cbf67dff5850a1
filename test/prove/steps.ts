/**
 * Random handlers of steps and waits, on the real worker and the real SQL, with crashes, lost responses and hand-overs.
 *
 * - Every attempt sees the same outcomes, so no race has another winner.
 * - No finished step runs again, and a transaction commits once.
 * - No wake-up is lost, and the job succeeds.
 * - What the handler streams outside of steps appears once. That does not hold if parallel branches also read outside of steps
 *   (decision 56), so there the proof only counts the misses.
 *
 * `steps/program.ts` has the handlers, and `steps/trial.ts` all around them. A seed fixes both, apart from the jitter of a
 * backoff and the races for a lock.
 */
import pg from 'pg';

import { migrate } from '../../infra/migrate.ts';
import { installTestClock, pauseClock } from '../support/clock.ts';
import type { Experiment } from './experiment.ts';
import { Trial } from './steps/trial.ts';
import type { Counts } from './steps/trial.ts';

const PROGRAMS = 5000;
const SHORT_PROGRAMS = 500;
const DATABASES = 4;
const PRINT_EVERY = 500;

export const steps: Experiment = {
  name: 'steps',
  summary: `${PROGRAMS} random handlers with crashes: same winners, no step twice, no lost wake-up; --seeds N --from M; --short: ${SHORT_PROGRAMS}`,
  run: async ({ pool: admin, options, short, print, progress }) => {
    const from = Number(options['from'] ?? 1);
    const count = Number(options['seeds'] ?? (short ? SHORT_PROGRAMS : PROGRAMS));
    const seeds = Array.from({ length: count }, (_, index) => from + index).values();
    const startedAt = performance.now();
    const sums: Counts = {};
    const faults: string[] = [];
    let done = 0;
    const runSeeds = async (pool: pg.Pool): Promise<void> => {
      for (const seed of seeds) {
        const trial = new Trial(pool, seed);
        await trial.run();
        for (const [what, sum] of Object.entries(trial.counts))
          sums[what] = (sums[what] ?? 0) + sum;
        const [fault] = trial.faults;
        if (fault !== undefined)
          faults.push(`${fault} (again: npm run prove -- steps --seeds 1 --from ${seed})`);
        if (fault !== undefined || count === 1)
          print(`  seed ${seed}: ${fault ?? 'holds'}\n${trial.lines.join('\n')}\n`);
        done += 1;
        (done % PRINT_EVERY === 0 ? print : progress)(
          `  ${done} of ${count} programs, ${faults.length} went wrong`,
        );
      }
    };
    await using cleanup = new AsyncDisposableStack();
    const pools: pg.Pool[] = [];
    while (pools.length < Math.min(DATABASES, count))
      pools.push(
        cleanup.adopt(await createDatabase(admin, `steps_${pools.length}`), (pool) => pool.end()),
      );
    await Promise.all(pools.map(runSeeds));
    for (const [what, sum] of Object.entries(sums)) print(`  ${String(sum).padStart(8)}  ${what}`);
    print(`  ${count} programs in ${Math.round((performance.now() - startedAt) / 1000)} s`);
    return faults;
  },
};

async function createDatabase(admin: pg.Pool, name: string): Promise<pg.Pool> {
  await admin.query(`create database ${name}`);
  await admin.query(`alter database ${name} set synchronous_commit = off`);
  const connectionString = new URL(name, admin.options.connectionString).href;
  const pool = new pg.Pool({ connectionString, max: 20, idleTimeoutMillis: 0 });
  pool.on('error', () => undefined); // The stopping server closes idle connections.
  await installTestClock(pool);
  await migrate({ connectionString, log: () => undefined });
  await pauseClock(pool);
  return pool;
}
