/** Changes the selected jobs, a few at a time. */
import type { SendOptions } from '../../../../../shared/client/connection.ts';
import type { JobSummary } from '../../../../../shared/jobs/schemas.ts';
import type { Board } from '../../board-state.ts';
import { plural, wholeNumber } from '../../parts/format.ts';
import { isRejected } from '../../problem.ts';

const CALLS_AT_ONCE = 4;

export type Progress = (text: string) => void;

/**
 * Returns a function that calls `change` for each part of the jobs. It stops when the person closes the dialog. After an
 * error, the next call continues with the part that failed.
 */
export function inParts<T>(board: Board, jobs: readonly JobSummary[], size: number) {
  const results: T[] = [];
  return async (
    change: (part: readonly JobSummary[]) => Promise<readonly T[]>,
    progress: Progress,
  ) => {
    const dialog = board.asked.peek();
    while (results.length < jobs.length && board.asked.peek() === dialog) {
      if (jobs.length > size) progress(progressText(results.length, jobs.length));
      results.push(...(await change(jobs.slice(results.length, results.length + size))));
    }
    return results;
  };
}

/**
 * Returns a function that sends one request of a dialog. If nobody knows whether the last one was carried out, it sends that
 * one again instead, with the same `Idempotency-Key`. So nothing happens twice, and the response has the true count.
 */
export function repeatable<T>(board: Board) {
  let open: (() => Promise<T>) | undefined;
  return async (send: (options: SendOptions) => Promise<T>): Promise<T> => {
    const idempotencyKey = board.newClaimId();
    open ??= () => send({ idempotencyKey });
    try {
      const result = await open();
      open = undefined;
      return result;
    } catch (error) {
      if (isRejected(error, 400, 404, 'count_mismatch')) open = undefined;
      throw error;
    }
  };
}

export function progressText(done: number, all: number): string {
  return `${wholeNumber(done)} of ${wholeNumber(all)} …`;
}

/** Like `inParts`, with one request per job. The result is a message that ends with `done`. */
export function oneByOne(board: Board, jobs: readonly JobSummary[], done: string) {
  const run = inParts<boolean>(board, jobs, CALLS_AT_ONCE);
  const skip = (error: unknown): false => {
    if (jobs.length > 1 && isRejected(error, 404, 409)) return false;
    throw error;
  };
  return async (send: (id: string) => Promise<unknown>, progress: Progress): Promise<string> => {
    const results = await run(
      (part) => Promise.all(part.map(({ id }) => send(id).then(() => true, skip))),
      progress,
    );
    const changed = results.filter(Boolean).length;
    return `${plural(changed, 'job')} ${done}.${skipped(results.length - changed, 'started or ended in the meantime')}`;
  };
}

export function skipped(count: number, why: string): string {
  return count > 0 ? ` ${plural(count, 'job')} skipped: ${why}.` : '';
}
