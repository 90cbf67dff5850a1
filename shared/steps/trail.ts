/**
 * Tracks which step results the handler has acted on ("built on"), by making another call after receiving them.
 *
 * Two things can discard a checkpoint: a manual retry discards errors, and a handler that throws discards provisional
 * results. Neither may discard one that the handler has acted on. If a card was declined and `catch` has charged the wallet,
 * forgetting that error would let the replay charge the card too.
 */
import type { StepCall, Task } from './calls.ts';
import type { StepJournal } from './journal.ts';

/** A handler may wrap an error several times. */
const MAX_CAUSES = 5;

export class Trail {
  /** The highest position among the results that the handler has received. */
  position = 0;
  /** The provisional steps whose results the handler has received since its last call. */
  provisional: StepCall[] = [];
  /** Whether the handler has called no step or wait since its last result or side effect. */
  hasNoNewCall = false;
  /** The steps whose errors the handler has acted on, until `keep_errors` has recorded that. */
  readonly handledErrors: string[] = [];
  readonly #journal: StepJournal;
  /** The steps whose errors the handler has received since its last call. */
  #newErrors: string[] = [];
  /** The stored errors that the handler has received, with the names of their steps. */
  #errors: WeakMap<object, string> | undefined;

  constructor(journal: StepJournal) {
    this.#journal = journal;
  }

  noteCall({ isContinuation }: Task): void {
    if (!isContinuation) this.noteEffect();
    this.provisional = [];
    this.hasNoNewCall = false;
  }

  /** The handler has done something that no step records, such as `ctx.enqueue`. */
  noteEffect(): void {
    if (this.#newErrors.length > 0) this.handledErrors.push(...this.#newErrors.splice(0));
    this.hasNoNewCall = true;
  }

  /** A finished iteration's steps are deleted, so their errors need not be kept. */
  forget(prefix: string): void {
    this.#newErrors = this.#newErrors.filter((name) => !name.startsWith(prefix));
  }

  noteValue(call: StepCall, position: number): void {
    const journal = this.#journal;
    this.#noteResult(position);
    // If the replay has more checkpoints ahead, an earlier attempt has continued after this result, so it is final.
    if (call.task.rejectResult && (position > journal.loadedUpTo || journal.hasReplayedAll))
      this.provisional.push(call);
  }

  noteError({ name }: StepCall, position: number, error: object): void {
    this.#noteResult(position);
    if (this.#journal.loaded.get(name)?.is_built_on !== true) this.#newErrors.push(name);
    (this.#errors ??= new WeakMap()).set(error, name);
  }

  /** Returns the step whose stored error is `thrown` or one of its causes. `Promise.any` throws such errors as a list. */
  findStep(thrown: unknown): string | undefined {
    const errors = this.#errors;
    try {
      for (let [at, depth] = [thrown, 0]; errors && depth <= MAX_CAUSES; depth += 1) {
        const { cause, errors: members } = Object(at) as Partial<AggregateError>;
        const found = [at, Array.isArray(members) ? (members.at(-1) as unknown) : undefined];
        const step = found.map((one) => errors.get(one as object)).find(Boolean);
        if (step !== undefined) return step;
        at = cause;
      }
    } catch {
      // A property of the thrown error may be a getter that throws.
    }
    return undefined;
  }

  #noteResult(position: number): void {
    this.position = Math.max(this.position, position);
    this.hasNoNewCall = true;
  }
}
