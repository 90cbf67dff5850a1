import { errorFields } from './errors.ts';
import type { Clock, LogFields, Timer } from './ports.ts';

export type WaitOutcome<Value> =
  | { readonly kind: 'value'; readonly value: Value }
  | { readonly kind: 'error'; readonly error: unknown }
  /** The time ended first. */
  | { readonly kind: 'timeout' }
  /** The caller's signal fired first. */
  | { readonly kind: 'aborted' };

/**
 * Waits for work to finish, for a limited time or until a signal fires. It never rejects, so a late failure of the work cannot
 * become an unhandled rejection.
 *
 * @param milliseconds with 0 or less, the work still starts, but only an immediate result counts
 * @param work gets a signal that fires when the wait ends, unless the work has succeeded
 * @param signal ends the wait early
 * @example await waitAtMost(timer, 5_000, (signal) => fetch(url, { signal }))
 */
export async function waitAtMost<Value>(
  timer: Timer,
  milliseconds: number,
  work: (signal: AbortSignal) => Promise<Value>,
  signal?: AbortSignal,
): Promise<WaitOutcome<Value>> {
  if (signal?.aborted) return { kind: 'aborted' };
  const over = new AbortController();
  let end!: (outcome: WaitOutcome<Value>) => void;
  const ended = new Promise<WaitOutcome<Value>>((resolve) => {
    end = resolve;
  });
  const onAbort = (): void => {
    end({ kind: 'aborted' });
    over.abort(signal?.reason);
  };
  signal?.addEventListener('abort', onAbort);
  const working = toOutcome(work, over.signal);
  const cancel = timer.after(Math.max(0, milliseconds), () => end({ kind: 'timeout' }));
  const outcome = await Promise.race([working, ended]);
  cancel();
  signal?.removeEventListener('abort', onAbort);
  // After a success there is nothing to stop, and an abort is expensive in Workers.
  if (outcome.kind !== 'value') over.abort();
  return outcome;
}

/** Describes for the log why a wait ended without a value. */
export function waitFields(outcome: WaitOutcome<unknown>): LogFields {
  return { reason: outcome.kind, ...(outcome.kind === 'error' && errorFields(outcome.error)) };
}

/** Sleeps. Returns true after the full time, and false if the signal fired earlier. */
export async function pause(
  timer: Timer,
  milliseconds: number,
  signal?: AbortSignal,
): Promise<boolean> {
  try {
    await timer.sleep(Math.max(0, milliseconds), signal);
    return true;
  } catch {
    return false;
  }
}

async function toOutcome<Value>(
  work: (signal: AbortSignal) => Promise<Value>,
  signal: AbortSignal,
): Promise<WaitOutcome<Value>> {
  try {
    return { kind: 'value', value: await work(signal) };
  } catch (error) {
    return { kind: 'error', error };
  }
}

/** The pause between two checks grows from the first value to the second. */
const FIRST_POLL_MS = 500;
export const MAX_POLL_MS = 2000;
const POLL_GROWTH = 1.5;

interface PollOptions {
  /** Local milliseconds of the last check. If this is in the past, there is only one check. */
  readonly deadlineMs: number;
  /** Stops the checks, for example because the caller has disconnected. */
  readonly signal?: AbortSignal;
  readonly firstPauseMs?: number;
  readonly maxPauseMs?: number;
  /** Called after each check. Its promise ends the pause early. */
  readonly getHint?: () => Promise<void> | undefined;
}

/**
 * Calls `poll` again and again until it returns a value, the time is up or the signal fires. Between two calls, it holds no
 * connection and no lock.
 *
 * @param poll returns undefined while there is no result yet
 * @example const job = await pollUntil(ports, { deadlineMs: clock.now() + 20_000 }, () => finished(jobId))
 */
export async function pollUntil<Value>(
  { clock, timer }: { readonly clock: Clock; readonly timer: Timer },
  {
    deadlineMs,
    signal,
    firstPauseMs = FIRST_POLL_MS,
    maxPauseMs = MAX_POLL_MS,
    getHint,
  }: PollOptions,
  poll: () => Promise<Value | undefined>,
): Promise<Value | undefined> {
  for (let pauseMs = firstPauseMs; ; pauseMs = Math.min(maxPauseMs, pauseMs * POLL_GROWTH)) {
    const seen = await poll();
    if (seen !== undefined) return seen;
    const leftMs = deadlineMs - clock.now();
    if (leftMs <= 0) return undefined;
    const [hint, waitMs] = [getHint?.(), Math.min(pauseMs, leftMs)];
    const goesOn = hint
      ? (await waitAtMost(timer, waitMs, () => hint, signal)).kind !== 'aborted'
      : await pause(timer, waitMs, signal);
    if (!goesOn) return undefined;
  }
}

/**
 * Runs a task for each item, with at most `limit` tasks at the same time. A failed task does not stop the others.
 *
 * @returns the number of fulfilled and of rejected tasks
 */
export async function inParallel<Item>(
  items: readonly Item[],
  limit: number,
  task: (item: Item) => Promise<void>,
): Promise<{ readonly fulfilled: number; readonly rejected: number }> {
  const waiting = items[Symbol.iterator]();
  let fulfilled = 0;
  let rejected = 0;
  const runWaiting = async (): Promise<void> => {
    for (const item of waiting) {
      try {
        await task(item);
        fulfilled += 1;
      } catch {
        rejected += 1;
      }
    }
  };
  await Promise.all(Array.from({ length: Math.min(limit, items.length) }, runWaiting));
  return { fulfilled, rejected };
}
