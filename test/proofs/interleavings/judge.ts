/**
 * A race must end as it would if its transactions had run one at a time. Those runs are its *serial orders*: one whole call after the
 * other, and each order of the single transactions that agrees with the race wherever two of them didn't overlap.
 */
import { isDeepStrictEqual } from 'node:util';

import { LIVE } from './outcome.ts';
import type { Outcome } from './outcome.ts';
import { hasStoodStill } from './race.ts';
import type { Move, Race } from './race.ts';
import type { Side, Transaction } from './side.ts';

/**
 * - `harm`: an error, a broken invariant, or work that is lost, doubled, stuck or reordered. Nothing excuses it.
 * - `wait`: a claim, a heartbeat or a report waited for the app's transaction.
 * - `warning`: a routine logged a warning.
 * - `outcome`: the jobs ended in another way.
 * - `delay`: they ended in the same way, but later.
 * - `answer`: they ended in the same way, but a call got another answer.
 */
export type Kind = 'harm' | 'wait' | 'warning' | 'outcome' | 'delay' | 'answer';

export interface Difference {
  readonly kind: Kind;
  readonly text: string;
  readonly race: Race;
  /** The serial orders of the whole calls. */
  readonly orders: readonly Race[];
}

type Found = readonly [Kind, text: string];

/** The dispatcher may poll half a second after a commit, so a smaller delay means nothing. */
const TOLERANCE_SECONDS = 2;
/** The routines that must not wait for the app's transaction. */
const WORKER_ROUTINE =
  /leasehold\.(claim_as_app|heartbeat|complete|fail|snooze|release|pause|decline|escalate|report)(?:_batch)?\(/;

export async function judge(
  race: Race,
  orders: readonly Race[],
  runSerially: (moves: readonly Move[]) => Promise<Race>,
): Promise<Difference[]> {
  // The orders of single transactions are many, so try them only if the two others don't explain the race.
  const serial = [...orders];
  for (const moves of listOrders(race)) {
    if (compare(race, serial) === undefined) break;
    serial.push(await runSerially(moves));
  }
  const found = [...findFaults(race, orders), compare(race, serial), findWait(race)];
  return found.flatMap((one) => (one ? { kind: one[0], text: one[1], race, orders } : []));
}

/** Returns what is wrong even if an order of single transactions does the same. */
function findFaults(race: Race, orders: readonly Race[]): (Found | undefined)[] {
  const { A, B, outcome, plan } = race;
  // The audit takes a commit for the moment at which a key's next job was chosen. That is wrong if the commit stood still after its
  // choice, and a producer stopped waiting for it. `findOvertaking` still checks the order in such a race.
  const faults = race.faults.filter(
    (text) => !hasStoodStill(plan, race) || !text.includes('has passed an earlier job'),
  );
  // One of our own errors is a refusal, which the comparison of the answers covers.
  const errors = [A.answer, B.answer].filter((answer) => /^ERROR (?!LH)/.test(answer));
  const isNew = (find: (other: Outcome) => readonly string[]) =>
    find(outcome).find((name) => orders.every((order) => !find(order.outcome).includes(name)));
  const live = isNew(({ jobs }) => Object.keys(jobs).filter((name) => count(jobs[name], LIVE) > 0));
  const left = isNew((other) => other.left);
  const stuck = live ? `The job ${live} is stuck.` : left && `Work is stuck in ${left}.`;
  return [
    stuck ? ['harm', stuck] : undefined,
    ...errors.map((text): Found => ['harm', text]),
    // A job that starts after its expiry is neither lost nor doubled.
    ...faults.map((text): Found => [text.includes('after its expiry') ? 'outcome' : 'harm', text]),
    ...[...A.warnings, ...B.warnings].map((text): Found => ['warning', text]),
  ];
}

function compare(race: Race, serial: readonly Race[]): Found | undefined {
  const passed = findOvertaking(race, serial);
  if (passed) return ['harm', passed];
  const alike = serial.filter(({ outcome }) => isDeepStrictEqual(outcome, race.outcome));
  if (alike.length === 0) {
    const others = serial.map(({ outcome }) => outcome);
    const harm = findHarm(race.outcome, others);
    return harm ? ['harm', harm] : ['outcome', describeOutcome(race.outcome)];
  }
  const seconds = race.endedAt - Math.max(...alike.map(({ endedAt }) => endedAt));
  if (seconds > TOLERANCE_SECONDS) return ['delay', `${Math.round(seconds)} s later`];
  const answers = describeAnswers(race);
  return alike.some((order) => describeAnswers(order) === answers)
    ? undefined
    : ['answer', answers];
}

/** Returns how work was lost, doubled or reordered, compared with every serial order. */
function findHarm({ jobs, received }: Outcome, others: readonly Outcome[]): string | undefined {
  for (const name of new Set([jobs, ...others.map((other) => other.jobs)].flatMap(Object.keys))) {
    const own = count(jobs[name], 'succeeded');
    const serial = others.map((other) => count(other.jobs[name], 'succeeded'));
    // A job that visibly waits for a person is not lost.
    const stopped = count(jobs[name], 'dead') + count(jobs[name], 'escalated');
    if (own + stopped < Math.min(...serial)) return `The job ${name} is lost.`;
    if (own > Math.max(...serial)) return `The job ${name} has run more often than it may.`;
  }
  return others.some((other) => isDeepStrictEqual(other.received, received))
    ? undefined
    : `Events are lost, doubled or reordered: ${JSON.stringify(received)}.`;
}

/** Returns two jobs of a key that started in an order in which no serial order starts them. */
function findOvertaking({ starts }: Race, serial: readonly Race[]): string | undefined {
  for (const [at, first] of starts.entries()) {
    for (const second of starts.slice(at + 1)) {
      const places = serial
        .map((order) => [order.starts.indexOf(first), order.starts.indexOf(second)] as const)
        .filter((both) => !both.includes(-1));
      if (places.length > 0 && places.every(([one, other]) => one > other))
        return `The job ${first} has passed the job ${second}.`;
    }
  }
  return undefined;
}

function findWait({ A, B }: Race): Found | undefined {
  for (const { wait } of [A, B]) {
    const routine = WORKER_ROUTINE.exec(wait?.transaction.text ?? '')?.[1];
    if (routine && wait?.isForApp && !wait.hasTimeout)
      return ['wait', `${routine} waits for the app's transaction`];
  }
  return undefined;
}

/** Yields each order of the race's transactions in which none comes before one that had ended when it began. */
function* listOrders({ A, B, meanwhileAt }: Race): Generator<Move[]> {
  const meanwhile = meanwhileAt ? [{ beganAt: meanwhileAt, endedAt: meanwhileAt }] : [];
  yield* interleave({ a: A.transactions, b: B.transactions, m: meanwhile });
}

type Spans = Record<'a' | 'b' | 'm', readonly Pick<Transaction, 'beganAt' | 'endedAt'>[]>;

function* interleave(left: Spans): Generator<Move[]> {
  const firstEnd = Math.min(...Object.values(left).map(([first]) => first?.endedAt ?? Infinity));
  if (firstEnd === Infinity) yield [];
  for (const move of ['a', 'b', 'm'] as const) {
    const [first, ...rest] = left[move];
    if (first === undefined || first.beganAt > firstEnd) continue;
    for (const moves of interleave({ ...left, [move]: rest })) yield [move, ...moves];
  }
}

function count(states: readonly string[] = [], state: string): number {
  return states.filter((one) => one.startsWith(state)).length;
}

export function describeAnswers({ A, B }: Record<'A' | 'B', Side>): string {
  return `${A.answer} / ${B.answer}`;
}

export function describeOutcome({ jobs, received, left, rows }: Outcome): string {
  const lists = Object.entries({ ...jobs, ...received, ...(left.length > 0 && { left }) });
  const parts = lists.map(([name, list]) => `${name}: ${list.join(', ')}`);
  return [...parts, ...(rows ? [JSON.stringify(rows)] : [])].join('; ');
}
