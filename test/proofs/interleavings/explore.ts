/**
 * Races one pair of calls. A is paused at each of its gaps in turn, and B meets it there in three ways:
 *
 * 1. B runs from its beginning to its end.
 * 2. B takes its locks, but commits only after A.
 * 3. B began before A, and commits in the gap.
 */
import type { Call } from './app.ts';
import type { Gaps } from './gaps.ts';
import { judge } from './judge.ts';
import type { Difference } from './judge.ts';
import type { Move, Plan, Race, RunRace } from './race.ts';
import { BEFORE_COMMIT, IN_COMMIT } from './side.ts';

export interface Pair {
  readonly calls: readonly [A: Call, B: Call];
  readonly hasMeanwhile: boolean;
  readonly gaps: Gaps;
  readonly run: RunRace;
  /** If it returns false for the gaps that the calls pass one after the other, they don't race. */
  readonly isWanted: (gaps: readonly string[]) => boolean;
  /** Called after each race that had a pause. */
  readonly onRace: (race: Race) => void;
}

/** Returns what each race did that no serial order does. */
export async function explore(pair: Pair): Promise<Difference[]> {
  const { calls, hasMeanwhile, gaps, isWanted, onRace } = pair;
  const serial = new Map<string, Race>();
  const runSerially = async (moves: readonly Move[]): Promise<Race> => {
    const key = moves.join('');
    if (!serial.has(key)) serial.set(key, await pair.run(calls, { moves }));
    return serial.get(key) as Race;
  };
  const whole = [await runSerially(['A', 'B']), await runSerially(['B', 'A'])] as const;
  if (!isWanted(whole.flatMap(({ A, B }) => [...A.trace, ...B.trace]))) return [];
  const orders = hasMeanwhile ? [...whole, await runSerially(['B', 'm', 'A'])] : whole;

  const differences: Difference[] = [];
  const check = async (race: Race): Promise<void> => {
    differences.push(...(await judge(race, orders, runSerially)));
  };
  const run = async (plan: Plan): Promise<Race> => {
    const race = await pair.run(calls, plan);
    const sides = [race.A, race.B];
    // A short timeout ends a cycle of waits before Postgres would call it a deadlock.
    const isDeadlock = sides.some(({ answer }) => answer.includes('40P01'));
    if (!isDeadlock) await check(race);
    onRace(race);
    if (isDeadlock || sides.some(({ wait }) => wait?.hasTimeout)) {
      const impatient = await pair.run(calls, { ...plan, isImpatient: true });
      await check(impatient);
      onRace(impatient);
    }
    return race;
  };
  for (const race of orders) await check(race);

  const ofB = whole.flatMap(({ B }) => B.trace.flatMap((gap) => gaps.get(gap)?.writes ?? []));
  // The app's transactions announce themselves with advisory locks.
  const isOfApp = whole.some(({ B }) => B.transactions.some((one) => one.isOfApp));
  const touched = new Set(['ids', ...ofB, ...(isOfApp ? ['locks'] : [])]);
  /** Returns the numbers of the gaps that matter: those at a commit, and those before a statement that uses what B changes. */
  const findStops = (trace: readonly string[], use: 'reads' | 'locks'): number[] =>
    trace.flatMap((gap, at) => {
      // Without deferred triggers, the two gaps of a commit are the same.
      const isOwnCommit = gap === BEFORE_COMMIT || trace[at - 1] !== BEFORE_COMMIT;
      const matters = gaps.get(gap)?.[use].some((name) => touched.has(name)) ?? isOwnCommit;
      return matters ? [at + 1] : [];
    });

  const { trace } = whole[0].A;
  const beforeLocks = findStops(trace, 'locks');
  let blockedUntil = 0;
  for (const stop of findStops(trace, 'reads')) {
    if (stop <= blockedUntil && trace[stop - 1] !== BEFORE_COMMIT) continue;
    const { B } = await run({ moves: ['A', 'B', 'A'], stops: { A: stop } });
    // B would wait for the same lock at the later gaps of this transaction.
    if (B.wait && !B.wait.hasTimeout) blockedUntil = trace.indexOf(IN_COMMIT, stop - 1) + 1;
    if (!B.wait && beforeLocks.includes(stop) && B.trace.includes(IN_COMMIT))
      await run({ moves: ['A', 'B', 'A'], stops: { A: stop, B: IN_COMMIT } });
  }

  const moves: Move[] = hasMeanwhile ? ['B', 'm', 'A', 'B'] : ['B', 'A', 'B'];
  for (const commit of whole.some(hasTriggers) ? [BEFORE_COMMIT, IN_COMMIT] : [BEFORE_COMMIT]) {
    const { A, B } = await run({ moves, stops: { B: commit } });
    if (B.pausedAt === undefined) continue;
    // Until A takes a lock, it makes no difference that B began earlier.
    const [from = 0] = hasMeanwhile ? [] : findStops(A.trace, 'locks');
    for (const stop of findStops(A.trace.slice(0, A.wait?.gaps), 'reads'))
      if (stop >= from) await run({ moves, stops: { A: stop, B: commit } });
  }
  return differences;
}

function hasTriggers({ B: { trace } }: Race): boolean {
  return trace.some((gap, at) => gap === BEFORE_COMMIT && trace[at + 1] !== IN_COMMIT);
}
