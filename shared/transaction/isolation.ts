/**
 * `ctx.finish` and `ctx.transaction` at `repeatable read` and `serializable`.
 *
 * Their last statement writes the job's row, and at these levels Postgres rejects that if the row has changed since the snapshot.
 * Heartbeats and concurrent steps change it. So such a transaction is exclusive: it renews the lease, and the attempt's other
 * writes wait for its end (`LocalLease.write`). Before the lease would expire they go on, which bounds the callback's length.
 *
 * Other conflicts remain, such as a cancel, or two jobs whose steps share a page of an index. So a serialization failure repeats
 * the transaction. That is also how we learn of a level that the pool or the callback has set.
 */
import { errorWithState } from '../database/adapters.ts';
import { JobStopped, TransientError } from '../jobs/errors.ts';
import { LeaseLost } from '../leases/handler-result.ts';
import type { HeldLease } from '../leases/held-lease.ts';
import type { LocalLease } from '../leases/lease.ts';
import type { Heartbeat } from '../leases/store.ts';
import { waitAtMost } from '../lib/async.ts';
import type { WaitPorts } from '../lib/ports.ts';
import { webRandom, webTimer } from '../lib/web-ports.ts';
import type { TransactionHooks } from './transaction.ts';

const SERIALIZATION_FAILURE = '40001';
const MAX_TRIES = 10;
/** The longest pause before the first repeat. It doubles with each one. */
const FIRST_PAUSE_MS = 5;
/** The share of a lease for which heartbeats can wait. The rest is for their response. */
const EXCLUSIVE_SHARE = 0.8;

/** The attempt that runs the transaction: see `AttemptControl`. */
export interface Writer {
  readonly lease: HeldLease;
  readonly local: LocalLease;
  readonly heartbeat: (signal: AbortSignal) => Promise<Heartbeat>;
  readonly flush: (isEnd?: true) => Promise<void> | undefined;
  readonly timeLeftMs: () => number;
  readonly ports: WaitPorts;
  readonly hooks: TransactionHooks;
}

/** @throws {TransientError} `transaction_too_long`, `serialization_failure` or `run_deadline_exceeded` */
export async function runIsolated(
  writer: Writer,
  transact: () => Promise<unknown>,
): Promise<unknown> {
  const { lease, local, hooks } = writer;
  const streamed = lease.seen?.stream;
  for (let tries = 1; ; tries += 1) {
    const isExclusive = tries > 1 || isAboveReadCommitted(hooks.options);
    const exclusion = isExclusive ? await excludeWrites(writer, tries > 1) : undefined;
    try {
      return await (exclusion ? transact().finally(exclusion.end) : local.write(transact));
    } catch (cause) {
      if (!errorWithState(cause, SERIALIZATION_FAILURE)) throw cause;
      if (writer.timeLeftMs() <= 0) throw outOfTime(cause);
      if (exclusion?.hasExpired) throw tooLong(exclusion.limitMs, cause);
      await writer.flush();
      // Readers would get the streamed text twice, whereas a new attempt makes them start over.
      if (tries === MAX_TRIES || lease.seen?.stream !== streamed)
        throw conflict(isExclusive, cause);
    }
    await webTimer.sleep(webRandom.next() * FIRST_PAUSE_MS * 2 ** (tries - 1));
  }
}

/** Postgres.js and TypeORM take the level as text, and the others as `isolationLevel`, each in its own spelling. */
function isAboveReadCommitted(options: unknown): boolean {
  const { isolationLevel: level = options } = Object(options) as { isolationLevel?: unknown };
  return typeof level === 'string' && /repeatable|serializable/i.test(level);
}

/** Waits until the attempt has no write in flight, holds back further ones, and renews the lease. */
async function excludeWrites(
  { local, heartbeat, timeLeftMs, ports: { clock, timer } }: Writer,
  isRepeat: boolean,
) {
  while (local.exclusive || local.writes?.size) {
    await local.exclusive;
    // The writes that have waited go first, so that a row of transactions cannot starve them.
    if (local.writes) await Promise.allSettled(local.writes);
  }
  let resume: () => void;
  const exclusive = (local.exclusive = new Promise((resolve) => (resume = resolve)));
  const sentAt = clock.now();
  // If this fails, the transaction only has less time. Its last statement decides whether the lease is lost.
  const sent = await waitAtMost(timer, Math.min(local.beatInterval, timeLeftMs()), heartbeat);
  const held = sent.kind === 'value' && sent.value.outcome === 'held' ? sent.value : undefined;
  if (held) local.renew(sentAt, Number(held.lease_remaining_ms));

  const limitMs = local.lengthMs * EXCLUSIVE_SHARE;
  const grantedAt = local.nextBeatAt - local.beatInterval;
  const [now, attemptMs] = [clock.now(), timeLeftMs()];
  // A lease that outlasts the attempt needs no further heartbeat.
  const leftMs = now + attemptMs <= local.stopAt ? attemptMs : grantedAt + limitMs - now;
  const cancel = timer.after(Math.max(0, leftMs), () => {
    exclusion.hasExpired = true;
    exclusion.end();
  });
  const exclusion = {
    limitMs,
    hasExpired: false,
    end: (): void => {
      cancel();
      if (local.exclusive === exclusive) local.exclusive = undefined;
      resume();
    },
  };
  // A first try goes on without the lease, because an earlier call of `finish` may have ended it, and lost its response.
  const isLost = isRepeat && sent.kind === 'value' && held === undefined;
  if (!isLost && !held?.cancel_requested) return exclusion;
  exclusion.end();
  throw isLost ? leaseLost() : new JobStopped('cancelled');
}

export function leaseLost(): LeaseLost {
  return new LeaseLost(
    'Another worker may have taken over this job. Your changes were rolled back.',
  );
}

/** The attempt's timer gives the same code, but in a busy process it may not have fired yet. */
function outOfTime(cause: unknown): TransientError {
  return new TransientError(
    'The transaction was rolled back after a conflict (SQLSTATE 40001), and the attempt has no time left to repeat it. Raise "timeout" in defineJob.',
    { code: 'run_deadline_exceeded', cause },
  );
}

function tooLong(limitMs: number, cause: unknown): TransientError {
  return new TransientError(
    `At repeatable read and serializable, a transaction must end within ${Math.round(limitMs / 100) / 10} s, because the job's heartbeats and other steps wait for it. It was rolled back. Raise the job's "lease", move slow work out of the callback, or use read committed.`,
    { code: 'transaction_too_long', cause },
  );
}

function conflict(wasExclusive: boolean, cause: unknown): TransientError {
  const remedy = wasExclusive
    ? 'If this is frequent, lower the job\'s "concurrency", or use read committed.'
    : "Pass the isolation level in the transaction's options, so that the job's heartbeats and other steps wait for it.";
  return new TransientError(
    `The transaction conflicted with another one, and was rolled back (SQLSTATE 40001). ${remedy}`,
    { code: 'serialization_failure', cause },
  );
}
