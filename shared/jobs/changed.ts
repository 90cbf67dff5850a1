import type { EnqueuedJob } from './enqueue.ts';

/** What a commit changed, as far as wake-ups need it. */
export interface Changed {
  /** Jobs that were added. Repeated requests count too, because the first wake-up may have been lost. */
  readonly added?: readonly EnqueuedJob[];
  /** Queues in which one job may start now. */
  readonly queues?: Iterable<string>;
  /** Times when a delay, a backoff, a schedule's slot or a lease ends. */
  readonly runAt?: readonly Date[];
  /** Runs the dispatcher now, because only the database knows what is due. */
  readonly dispatch?: boolean;
  /** The outbox has new events for the relay. */
  readonly relay?: boolean;
  /** From `armDuringEnqueue`. The pokes wait for it, and tell their workers its time. */
  readonly watchdog?: Promise<number | undefined> | undefined;
}

/** Merges what the calls of one transaction have changed. */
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
