/**
 * Group commit for new jobs, successes, steps, heartbeats and output. Writes that arrive while a statement is in flight share
 * the next one. So batches grow with the load, and a write on an idle process is not delayed. Reads of jobs use it too.
 */
import { isRejection } from './errors.ts';
import { MAX_CLAIM_BATCH, MAX_RESULT_BYTES } from './limits.ts';
import type { Timer } from './ports.ts';

/** A write waits at most this long for the batch before it. */
const MAX_WAIT_MS = 50;
/** After this long, a batch no longer counts towards `maxInFlight`, because its connection may have gone silent. */
const STALLED_MS = 1000;
/** The `maxInFlight` of output and of each kind of read, which leaves room in a pool for claims and for the app. */
export const MAX_BULK_IN_FLIGHT = 2;
/** A larger step or new job goes alone. In a batch it would keep the others waiting. */
export const MAX_SHARED_BYTES = 65_536;

/** Sends a write of this size with others, and returns its own response. */
export type Batcher<Write, Response> = (write: Write, bytes: number) => Promise<Response>;

/**
 * A batch has up to 100 writes. Together they are never larger than the result of one job may be.
 *
 * @param defer delays the first flush, so that concurrent writes can join it
 * @param send returns the responses in the order of the writes. `isLone`: it gets one write, and no other batch is in flight
 * @param missing the response to a write that `send` has left out, if it can do so
 * @param maxInFlight further batches wait here, however long, and not in the queue of the pool
 */
export function createBatcher<Write, Response>(
  timer: Timer,
  defer: (run: () => void) => void,
  send: (writes: Write[], isLone: boolean) => Promise<readonly Response[]>,
  missing?: NoInfer<Response>,
  maxInFlight = Infinity,
): Batcher<Write, Response> {
  interface Waiting {
    readonly write: Write;
    readonly resolve: (response: Response) => void;
    readonly reject: (error: unknown) => void;
  }
  /** The batches that were not sent yet. Only the last one takes more writes. */
  const unsent: { readonly writes: Waiting[]; bytes: number }[] = [];
  const counted = new Set<Waiting[]>();
  let inFlight = 0;
  let cancelWait: (() => void) | undefined;

  const sendBatch = (batch: Waiting[], isLone: boolean): Promise<void> =>
    send(
      batch.map(({ write }) => write),
      isLone,
    ).then(
      (responses) =>
        batch.forEach((one, at) => one.resolve((responses[at] ?? missing) as Response)),
      (error: unknown) => {
        // A single write may have caused the rejection, so each is retried alone. Otherwise it would fail the others.
        for (const one of batch)
          if (batch.length > 1 && isRejection(error)) void sendBatch([one], false);
          else one.reject(error);
      },
    );
  const flush = (): void => {
    cancelWait?.();
    for (const { writes } of unsent.splice(0, maxInFlight - counted.size)) {
      const sendNext = (): void => {
        counted.delete(writes);
        flush();
      };
      const cancel = maxInFlight < Infinity ? timer.after(STALLED_MS, sendNext) : undefined;
      counted.add(writes);
      inFlight += 1;
      void sendBatch(writes, writes.length === 1 && inFlight === 1).then(() => {
        inFlight -= 1;
        cancel?.();
        sendNext();
      });
    }
  };
  return (write, bytes) =>
    new Promise((resolve, reject) => {
      let batch = unsent.at(-1);
      if (
        !batch ||
        batch.writes.length >= MAX_CLAIM_BATCH ||
        batch.bytes + bytes > MAX_RESULT_BYTES
      ) {
        flush();
        unsent.push((batch = { writes: [], bytes: 0 }));
      }
      batch.bytes += bytes;
      const count = batch.writes.push({ write, resolve, reject });
      if (count >= MAX_CLAIM_BATCH) return flush();
      // The first write of a batch decides when it is sent.
      if (count > 1) return;
      if (inFlight === 0) defer(flush);
      else cancelWait = timer.after(MAX_WAIT_MS, flush);
    });
}

/** A `defer` that waits only for the code that is running now. */
export function afterMicrotask(run: () => void): void {
  void Promise.resolve().then(run);
}

/** A `defer` that waits for a turn of the event loop, so that the writes of other jobs can join. */
export function afterTurn(timer: Timer): (run: () => void) => void {
  return (run) => void (timer.turn?.() ?? timer.sleep(0)).then(run);
}
