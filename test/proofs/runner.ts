/**
 * The runner of the four simulators: `simulation/`, `steps/`, `sagas/` and `apps/`. It chooses the seeds, runs them, adds up
 * what happened, and reports. What a seed means, and how its run is judged, is up to each simulator.
 */
import type pg from 'pg';

import { migrate } from '../../infra/migrate.ts';
import { installTestClock, pauseClock } from '../support/clock.ts';
import { addStateChecks } from '../support/sql/state-checks.ts';
import { createDatabase, createPool } from './databases.ts';
import type { Lab } from './experiment.ts';

/** How often each thing has happened, such as `{ kills: 2 }`. */
export type Counts = Record<string, number>;

/** Calls `run` for each item, and gives it a place to run in, such as a database. It decides how many run at once. */
export type Scheduler<Place> = <Item>(
  items: readonly Item[],
  run: (item: Item, place: Place) => Promise<void>,
) => Promise<unknown>;

interface Outcome {
  /** The judge's complaints. */
  readonly faults: readonly string[];
  readonly counts: Counts;
  /** It is printed if the seed fails, or is the only one. */
  readonly story: string;
}

interface Simulator<Place> {
  /** Its arguments of `npm run prove`. */
  readonly command: string;
  /** The defaults of `--from` and `--seeds`. */
  readonly from?: number;
  readonly count: number;
  readonly schedule: Scheduler<Place>;
  readonly run: (seed: number, place: Place) => Promise<Outcome>;
}

const PRINT_EVERY = 100;

/** Returns the faults, each with the command that repeats it. */
export async function runSeeds<Place>(
  { options, print, progress }: Lab,
  simulator: Simulator<Place>,
): Promise<string[]> {
  const { command, schedule, run } = simulator;
  const from = Number(options['from'] ?? simulator.from ?? 1);
  const count = Number(options['seeds'] ?? simulator.count);
  const startedAt = performance.now();
  const sums: Counts = {};
  const all: string[] = [];
  let [done, failed] = [0, 0];
  await schedule(listSeeds(from, count), async (seed, place) => {
    const again = `npm run prove -- ${command} --seeds 1 --from ${seed}`;
    const { faults, counts, story } = await run(seed, place).catch((cause: unknown) => {
      throw new Error(`seed ${seed} crashed: ${String(cause)} (again: ${again})`, { cause });
    });
    for (const [what, sum] of Object.entries(counts)) sums[what] = (sums[what] ?? 0) + sum;
    all.push(...faults.map((fault) => `${fault} (again: ${again})`));
    if (faults.length > 0 || count === 1)
      print(`  seed ${seed}: ${faults.join('; ') || 'holds'}\n${story}\n`);
    if (faults.length > 0) failed += 1;
    done += 1;
    (done % PRINT_EVERY === 0 ? print : progress)(`  ${done} of ${count} seeds, ${failed} failed`);
  });
  printCounts({ print }, sums);
  const seconds = Math.round((performance.now() - startedAt) / 1000);
  print(`  ${command}: ${count} seeds from ${from} in ${seconds} s, ${failed} failed`);
  return all;
}

export function printCounts({ print }: Pick<Lab, 'print'>, counts: Counts): void {
  for (const what of Object.keys(counts).sort())
    print(`  ${String(counts[what]).padStart(8)}  ${what}`);
}

export function listSeeds(from: number, count: number): number[] {
  return Array.from({ length: count }, (_, index) => from + index);
}

/** A seed that shows a planted fault, and the judge's complaint. */
export interface Finding {
  readonly seed: number;
  readonly text: string;
}

/** Tests a judge: `find` plants a fault, and searches for a seed that shows it. Returns the faults that went unnoticed. */
export async function showFaults<Fault extends { readonly name: string }, Place>(
  { print }: Lab,
  faults: readonly Fault[],
  schedule: Scheduler<Place>,
  find: (fault: Fault, place: Place) => Promise<Finding | undefined>,
): Promise<string[]> {
  const missed: string[] = [];
  await schedule(faults, async (fault, place) => {
    const found = await find(fault, place);
    if (found === undefined) missed.push(`${fault.name}: none of the seeds showed it`);
    else print(`  ${fault.name}: seed ${found.seed}, ${found.text.slice(0, 120)}`);
  });
  return missed;
}

/** Tries the seeds in turn, until `run` returns a complaint. */
export async function findSeed(
  seeds: readonly number[],
  run: (seed: number) => Promise<string | undefined>,
): Promise<Finding | undefined> {
  for (const seed of seeds) {
    const text = await run(seed);
    if (text !== undefined) return { seed, text };
  }
  return undefined;
}

/** Runs one item at a time in each of these places. */
export function inPlaces<Place>(places: readonly Place[]): Scheduler<Place> {
  return (items, run) => {
    const rest = items.values();
    return Promise.all(
      places.map(async (place) => {
        for (const item of rest) await run(item, place);
      }),
    );
  };
}

/** Runs one item at a time in each of several new databases, whose clocks are paused. */
export function inDatabases(server: string, count: number): Scheduler<pg.Pool> {
  return async (items, run) => {
    await using cleanup = new AsyncDisposableStack();
    const pools: pg.Pool[] = [];
    while (pools.length < Math.min(count, items.length)) {
      const { url } = await createDatabase(server, { isDurable: false });
      const pool = cleanup.adopt(createPool(url), (own) => own.end());
      await installTestClock(pool);
      await migrate({ connectionString: url });
      await addStateChecks(url);
      await pauseClock(pool);
      pools.push(pool);
    }
    await inPlaces(pools)(items, run);
  };
}
