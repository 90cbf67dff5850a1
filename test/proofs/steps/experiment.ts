/**
 * Random handlers of steps and waits, on the real worker and the real SQL, with crashes, lost responses, hand-overs, and a person
 * who retries the job when it is dead.
 *
 * - Every attempt sees the same step results, so no branch changes. A Retry forgets only errors that no call has followed.
 * - If a handler has undone work for an error outside of steps, and has failed of it, no later attempt takes the other branch.
 * - No finished step runs again, a transaction commits once, and a step that ends beside an error is recorded.
 * - A step that keeps failing or hanging runs as often as its attempts say, and the handler gets its last error.
 * - The losers of `ctx.race` are withdrawn, and take no signal.
 * - No job stalls: it rests only for waits and backoffs that are not over. The exception is a crash in code outside of steps.
 * - The job succeeds, or dies of what its handler has thrown, or of crashes.
 * - What the handler streams outside of steps appears once. That does not hold if parallel branches also read outside of steps
 *   (docs/internals/steps.md), so there the proof only counts the misses.
 *
 * `steps/program.ts` draws the handlers, `steps/handler.ts` runs them, and `steps/trial.ts` is all around them. A seed fixes these,
 * apart from the jitter of a backoff and the races for a lock.
 */
import { randomBytes } from 'node:crypto';
import pg from 'pg';

import { migrate } from '../../../infra/migrate.ts';
import { installTestClock, pauseClock } from '../../support/clock.ts';
import type { Experiment, Lab } from '../experiment.ts';
import { FAULTS, findFault, SEEDS_PER_FAULT } from './faults.ts';
import { Trial } from './trial.ts';
import type { Counts } from './witness.ts';

const PROGRAMS = 5000;
const SHORT_PROGRAMS = 500;
const DATABASES = 4;
const PRINT_EVERY = 500;

export const steps: Experiment = {
  name: 'steps',
  summary: `${PROGRAMS} random handlers with errors, crashes and Retry: same branches, no step twice, no stall; --seeds N --from M; --faults: each rule, taken out, is missed; --short: ${SHORT_PROGRAMS}`,
  run: (lab) => ('faults' in lab.options ? showFaults(lab) : runPrograms(lab)),
};

async function runPrograms({
  pool: admin,
  options,
  short,
  print,
  progress,
}: Lab): Promise<string[]> {
  const from = Number(options['from'] ?? 1);
  const count = Number(options['seeds'] ?? (short ? SHORT_PROGRAMS : PROGRAMS));
  const seeds = Array.from({ length: count }, (_, index) => from + index);
  const startedAt = performance.now();
  const sums: Counts = {};
  const faults: string[] = [];
  let done = 0;
  await shareOut(admin, seeds, async (seed, pool) => {
    const trial = new Trial(pool, seed);
    await trial.run();
    const { witness } = trial;
    for (const [what, sum] of Object.entries(witness.counts)) sums[what] = (sums[what] ?? 0) + sum;
    const [fault] = witness.faults;
    if (fault !== undefined)
      faults.push(`${fault} (again: npm run prove -- steps --seeds 1 --from ${seed})`);
    if (fault !== undefined || count === 1)
      print(`  seed ${seed}: ${fault ?? 'holds'}\n${witness.lines.join('\n')}\n`);
    done += 1;
    (done % PRINT_EVERY === 0 ? print : progress)(
      `  ${done} of ${count} programs, ${faults.length} went wrong`,
    );
  });
  for (const what of Object.keys(sums).sort())
    print(`  ${String(sums[what]).padStart(8)}  ${what}`);
  print(`  ${count} programs in ${Math.round((performance.now() - startedAt) / 1000)} s`);
  return faults;
}

async function showFaults({ pool: admin, print }: Lab): Promise<string[]> {
  const missed: string[] = [];
  await shareOut(admin, FAULTS, async (fault, pool) => {
    const found = await findFault(fault, pool);
    if (found === undefined) missed.push(`${fault.name}: not shown by ${SEEDS_PER_FAULT} programs`);
    else print(`  ${fault.name}: seed ${found.seed}, ${found.text.slice(0, 80)}`);
  });
  return missed;
}

/** Works off the items in several databases, one item at a time in each. */
export async function shareOut<Item>(
  admin: pg.Pool,
  items: readonly Item[],
  run: (item: Item, pool: pg.Pool) => Promise<void>,
  databases = DATABASES,
): Promise<void> {
  await using cleanup = new AsyncDisposableStack();
  const pools: pg.Pool[] = [];
  while (pools.length < Math.min(databases, items.length))
    pools.push(
      cleanup.adopt(
        await createDatabase(admin, `trials_${randomBytes(6).toString('hex')}`),
        (pool) => pool.end(),
      ),
    );
  const rest = items.values();
  const runRest = async (pool: pg.Pool): Promise<void> => {
    for (const item of rest) await run(item, pool);
  };
  await Promise.all(pools.map(runRest));
}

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
