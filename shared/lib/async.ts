import { errorFields } from './errors.ts';
import type { Clock, LogFields, Timer } from './ports.ts';

export type WaitOutcome<Value> =
  | { readonly kind: 'value'; readonly value: Value }
  | { readonly kind: 'error'; readonly error: unknown }
  /** The timeout expired before the work finished. */
  | { readonly kind: 'timeout' }
  /** The caller's signal aborted before the work finished. */
  | { readonly kind: 'aborted' };

/**
 * Waits until the work finishes, the timeout expires or the signal aborts. Never rejects, and work that fails after the wait is
 * over doesn't cause an unhandled rejection.
 *
 * @param milliseconds if 0 or less, the work still starts, but times out unless it finishes immediately
 * @param work receives a signal that aborts when the wait ends, unless the work succeeded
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
  const { promise: ended, resolve: end } = Promise.withResolvers<WaitOutcome<Value>>();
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
  // Skip the abort on success, because there is nothing to cancel and aborting is expensive in Cloudflare Workers.
  if (outcome.kind !== 'value') over.abort();
  return outcome;
}

/** Returns log fields that explain why a wait ended without a value. */
export function waitFields(outcome: WaitOutcome<unknown>): LogFields {
  return { reason: outcome.kind, ...(outcome.kind === 'error' && errorFields(outcome.error)) };
}

/** Sleeps for the given time. Returns true if the sleep completed, or false if the signal interrupted it. */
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

/** The polling interval starts at `FIRST_POLL_MS` and grows to `MAX_POLL_MS`. */
const FIRST_POLL_MS = 500;
export const MAX_POLL_MS = 2000;
const POLL_GROWTH = 1.5;

interface PollOptions {
  /** When to stop polling, in milliseconds on the local clock. If this is in the past, `poll` is still called once. */
  readonly deadlineMs: number;
  /** Stops the polling, for example when the caller disconnects. */
  readonly signal?: AbortSignal;
  readonly firstPauseMs?: number;
  readonly maxPauseMs?: number;
  /** Called after each poll. If it returns a promise, the next poll starts early when that promise settles. */
  readonly getHint?: () => Promise<void> | undefined;
}

/**
 * Calls `poll` repeatedly until it returns a value, the deadline passes or the signal aborts. No connections or locks are held
 * between calls.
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
 * Runs a task for each item, with at most `limit` tasks running concurrently. A failed task doesn't stop the others.
 *
 * @returns how many tasks succeeded and how many failed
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

/** Keeps a rejection from ending the process with all of its other jobs, because the app's code may not await this promise. */
export function markHandled<Value>(promise: Promise<Value>): Promise<Value> {
  promise.catch(() => undefined);
  return promise;
}
