/** Helpers that apply a dialog's action to many jobs or events, a batch at a time. */
import type { SendOptions } from '../../../../../shared/client/connection.ts';
import { newUuid } from '../../browser-ports.ts';
import { asked } from '../../dashboard-state.ts';
import { plural, wholeNumber } from '../../parts/format.ts';
import { isRejected } from '../../problem.ts';

type Progress = (text: string) => void;

interface Parts<T, Item> {
  /**
   * Calls `change` for each batch, and stops if the user closes the dialog. After an error, a second
   * call resumes from the batch that failed.
   */
  readonly run: (
    change: (part: readonly Item[]) => Promise<readonly T[]>,
    progress: Progress,
  ) => Promise<T[]>;
  /** Returns the items that no batch has reached. */
  readonly getLeft: () => readonly Item[];
}

export function inParts<T, Item>(items: readonly Item[], size: number): Parts<T, Item> {
  const results: T[] = [];
  return {
    async run(change, progress) {
      const dialog = asked.peek();
      while (results.length < items.length && asked.peek() === dialog) {
        if (items.length > size) progress(progressText(results.length, items.length));
        results.push(...(await change(items.slice(results.length, results.length + size))));
      }
      return results;
    },
    getLeft: () => items.slice(results.length),
  };
}

/**
 * Returns a function that sends a dialog's requests idempotently. Suppose that a response gets lost, and the user confirms again.
 * The function then resends the earlier request, with the same `Idempotency-Key`, instead of the new request. So nothing is
 * applied twice, and the response has the correct count.
 */
export function idempotent<T>(): (send: (options: SendOptions) => Promise<T>) => Promise<T> {
  let open: (() => Promise<T>) | undefined;
  return async (send) => {
    const idempotencyKey = newUuid();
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

/** Says how much an action has left undone because the user closed its dialog. */
export function stoppedText(left: number, noun = 'job'): string {
  return left > 0 ? ` You stopped it before the other ${plural(left, noun)}.` : '';
}
