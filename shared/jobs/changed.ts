import type { EnqueuedJob } from './enqueue.ts';

/** The changes in a committed transaction that may require a wake-up. */
export interface Changed {
  /** The jobs that were added. Includes jobs from retried requests, because the original wake-up may have been lost. */
  readonly added?: readonly EnqueuedJob[];
  /** Queues that now have a job ready to start. */
  readonly queues?: Iterable<string>;
  /** Times when work becomes due, because a delay, backoff or lease ends, or a schedule fires. */
  readonly runAt?: readonly Date[];
  /** True if the dispatcher should run now, because the caller can't tell what became due without querying the database. */
  readonly dispatch?: boolean;
  /** True if the outbox has new events to relay. */
  readonly relay?: boolean;
  /**
   * Resolves to the time when the crash recovery timer from `armDuringEnqueue` will fire. We pass that time to the workers that
   * we poke, so that they don't have to set the timer themselves.
   */
  readonly watchdog?: Promise<number | undefined> | undefined;
}

/** Merges the changes from all calls in a transaction. */
export function mergeChanges(all: readonly Changed[]): Changed {
  return {
    added: all.flatMap(({ added = [] }) => added),
    queues: all.flatMap(({ queues = [] }) => [...queues]),
    runAt: all.flatMap(({ runAt = [] }) => runAt),
    dispatch: all.some(({ dispatch }) => dispatch),
    relay: all.some(({ relay }) => relay),
    watchdog: all[0]?.watchdog,
  };
}
