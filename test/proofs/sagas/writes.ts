/**
 * The parts of a saga whose writes are hard to keep whole, and their judge. Each goes wrong in its first run.
 *
 * - An import uses up its source, and loses its connection halfway. Each transaction must commit all rows, or none.
 * - An overrun ignores its signal and outlives a timeout. Ten seconds later, its transaction must have ended, and must take no more
 *   rows. The letter that it then adds must be sent, unless its job was cancelled.
 * - A fan-out fails after half of its letters, and must lose none. With a named call or a `uniqueKey`, it must send each letter
 *   once, unless a person repeats the step.
 */
import { hash } from 'node:crypto';
import type pg from 'pg';

import type { JobContext } from '../../../functions/package/index.ts';
import type { Timer } from '../../../shared/lib/ports.ts';
import { openSource } from '../source.ts';
import type { Deed, Letter, Services, WriteScope } from './app.ts';
import { PLANNED } from './bank.ts';
import type { World } from './host.ts';
import type { Write } from './program.ts';

export const CREATE_TABLE = `create table imported (
  place text not null, line int not null, xid xid8 not null default pg_current_xact_id())`;
/** The host breaks the connection on which it gets this statement. */
export const CUT = 'cut';

const LINES = 6;
/** Lines that aren't from the source: one ends each import, and the other comes from a callback that we gave up. */
const [LAST_LINE, LATE_LINE] = [-1, -2];
const LATE = 'late';
/** Ann gets two letters on purpose. */
const RECIPIENTS = ['ann', 'bob', 'ann', 'eve'];
const STEP_TIMEOUT_MS = 5000;
/** The ten seconds that a transaction may take to end, after the second in which a handler may still stop by itself. */
const OVERRUN_MS = 11_000;

type FanOut = Write & { kind: 'fanOut' };

/** What the parts have done. It outlives the processes. */
export class WriteLog {
  /** A job's id for each time that a person retried it from a step. */
  readonly repeated: string[] = [];
  /** The same for each retry of a saga that has rolled back. It starts over, so it may send its letters again. */
  readonly restarted: string[] = [];
  /** What the provider has sent. */
  readonly letters: Letter[] = [];
  /** The id of the job that has sent each idempotency key. */
  readonly senders = new Map<string, string>();
  readonly visited = new Set<string>();
  /** The job's id and the place of each overrun that has added its letter. */
  readonly late = new Set<string>();
  /** For each fan-out, after how many retries of either kind it has begun, and after how many from a step it has ended. */
  readonly fanOuts = new Map<string, Record<'begun' | 'done', Set<number>> & Pick<FanOut, 'way'>>();
}

interface Process {
  readonly world: World;
  /** It never fires after a kill. */
  readonly timer: Timer;
  readonly createPool: (onCommit: () => void) => pg.Pool;
  /** Stops the time until an event is sent to the database, because the id of its job is hashed on another thread. */
  readonly untilSent: (publishing: Promise<unknown>) => Promise<unknown>;
  readonly isCancelled: (jobId: string) => Promise<boolean>;
  readonly isOpen: (xid: string) => Promise<boolean>;
}

export function createWriter(process: Process): NonNullable<Services['runWrite']> {
  return (part, scope) => {
    const { visited } = process.world.writes;
    const place = `${scope.jobId} ${scope.place}`;
    const isFirst = (): boolean => visited.size < visited.add(place).size;
    if (part.kind === 'import') return runImport(process, part, scope, isFirst);
    if (part.kind === 'overrun') return runOverrun(process, part, scope, isFirst);
    return runFanOut(process, part, scope, isFirst);
  };
}

function runImport(
  process: Process,
  part: Write & { kind: 'import' },
  scope: WriteScope,
  isFirst: () => boolean,
): Promise<unknown> {
  const source = openSource(part.from, LINES);
  return commit(process, part, scope, {}, async (tx) => {
    for (const batch of source) {
      await insert(tx, scope, batch);
      if (!isFirst()) continue;
      process.world.count('imports that were cut');
      await tx.query(CUT);
    }
    await insert(tx, scope, [LAST_LINE]);
  });
}

function runOverrun(
  process: Process,
  part: Write & { kind: 'overrun' },
  scope: WriteScope,
  isFirst: () => boolean,
): Promise<unknown> {
  const { world, timer, isOpen, isCancelled } = process;
  const { ctx, jobId, place } = scope;
  const hasOwnLimit = part.limit === 'step';
  const options = hasOwnLimit ? { timeout: `${STEP_TIMEOUT_MS} ms` as const } : {};
  const run = async (tx?: pg.ClientBase): Promise<void> => {
    if (!isFirst()) return;
    const xid = tx && (await insert(tx, scope, [LATE_LINE]));
    await timer.sleep((hasOwnLimit ? STEP_TIMEOUT_MS : ctx.timeLeftMs()) + OVERRUN_MS);
    world.count(`overruns: ${part.in}`);
    if (xid && (await isOpen(xid))) world.fault(`locks kept after we gave up: ${place}`);
    if (tx) insert(tx, scope, [LATE_LINE]).catch(() => undefined);
    try {
      await send(process, part, scope, LATE);
      world.writes.late.add(`${jobId} ${place}`);
    } catch (error) {
      const isAllowed = String(error).includes('cancelled') && (await isCancelled(jobId));
      if (!isAllowed) world.fault(`late job refused: ${place}, ${String(error)}`);
    }
  };
  if (part.in === 'step') return ctx.step(place, () => run(), options);
  return commit(process, part, scope, options, run);
}

async function runFanOut(
  process: Process,
  part: FanOut,
  scope: WriteScope,
  isFirst: () => boolean,
) {
  const { world } = process;
  const { ctx, jobId, place } = scope;
  const { fanOuts, repeated, restarted } = world.writes;
  const { way } = part;
  const runs = fanOuts.get(`${jobId} ${place}`) ?? { way, begun: new Set(), done: new Set() };
  fanOuts.set(`${jobId} ${place}`, runs);
  const count = (ids: readonly string[]): number => ids.filter((id) => id === jobId).length;
  const begin = (): number => {
    runs.begun.add(count(repeated) + count(restarted));
    return count(repeated);
  };
  const failOnce = (): void => {
    if (!isFirst()) return;
    world.count(`fan-outs that failed halfway: ${way}`);
    throw new Error(`A ${PLANNED} failure.`);
  };
  const half = RECIPIENTS.length / 2;
  if (way === 'named') {
    // A person may also retry from one of the named calls, so each replay counts as a beginning.
    const before = begin();
    const letters = RECIPIENTS.map((to) => ({ to, jobId, place }));
    const read = await ctx.step(place, () => ({ letters, before }));
    await scope.enqueueNamed(`${place}-first`, read.letters.slice(0, half));
    await ctx.step(`${place}-between`, failOnce);
    await scope.enqueueNamed(`${place}-second`, read.letters.slice(half));
    return void runs.done.add(read.before);
  }
  const repeats = await ctx.step(place, async ({ idempotencyKey }) => {
    const before = begin();
    for (const [index, to] of RECIPIENTS.entries()) {
      if (index === half) failOnce();
      const uniqueKey = hash('sha256', `${idempotencyKey} ${index}`);
      if (way === 'uniqueKey') await scope.enqueue({ to, jobId, place }, { uniqueKey });
      else await send(process, part, scope, to);
    }
    // A step that a person repeats keeps its key, so its letters are duplicates.
    return way === 'uniqueKey' ? 0 : before;
  });
  runs.done.add(repeats);
}

function send(
  { untilSent }: Process,
  { way }: Extract<Write, { way: string }>,
  scope: WriteScope,
  to: string,
): Promise<unknown> {
  const letter = { to, jobId: scope.jobId, place: scope.place };
  return way === 'publish' ? untilSent(scope.publish(letter)) : scope.enqueue(letter);
}

function commit(
  { world, createPool }: Process,
  part: Extract<Write, { in: string }>,
  { ctx, jobId, place, result }: WriteScope,
  options: Pick<NonNullable<Parameters<JobContext['step']>[2]>, 'timeout'>,
  run: (tx: pg.ClientBase) => Promise<void>,
): Promise<unknown> {
  const deed: Deed = { what: 'transaction', jobId, place };
  const pool = createPool(() => world.deeds?.set(world.bank.reserveId(), deed));
  if (part.in === 'finish') return ctx.finish(pool, (tx) => run(tx).then(() => result));
  return ctx.transaction(place, pool, run, options);
}

/** Returns the id of the transaction. */
async function insert(tx: pg.ClientBase, { place }: WriteScope, lines: readonly number[]) {
  const text = 'insert into imported select $1, unnest($2::int[]) returning xid';
  return (await tx.query<{ xid: string }>(text, [place, lines])).rows[0]?.xid;
}

/** Returns what is wrong. */
export async function judgeWrites(pool: pg.Pool, log: WriteLog): Promise<string[]> {
  const faults: string[] = [];
  const { rows } = await pool.query<{ place: string; lines: number[] }>(
    'select place, array_agg(line) as lines from imported group by place, xid',
  );
  for (const { place, lines } of rows) {
    const imported = lines.filter((line) => line >= 0).length;
    if (lines.includes(LATE_LINE)) faults.push(`row written after we gave up: ${place}`);
    else if (imported !== LINES) faults.push(`${imported} of ${LINES} rows imported: ${place}`);
  }
  const getLetters = (name: string): Letter[] =>
    log.letters.filter(({ jobId, place }) => `${jobId} ${place}` === name);
  for (const name of log.late)
    if (getLetters(name).length === 0) faults.push(`late letter lost: ${name.split(' ')[1]}`);
  for (const [name, { way, begun, done }] of log.fanOuts) {
    const own = getLetters(name);
    const mayRepeat = way === 'enqueue' || way === 'publish';
    for (const to of new Set(RECIPIENTS)) {
      const got = own.filter((letter) => letter.to === to).length;
      const wanted = RECIPIENTS.filter((one) => one === to).length;
      const text = `${to} got ${got} from ${name.split(' ')[1]}`;
      if (got > wanted * begun.size && !mayRepeat) faults.push(`letter sent twice: ${text}`);
      if (got < wanted * done.size) faults.push(`letter skipped: ${text}`);
    }
  }
  return faults;
}
