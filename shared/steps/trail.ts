/**
 * Tracks which step results the handler has acted on (`is_built_on` in SQL). A result counts as acted on once the handler makes
 * another call after receiving it.
 *
 * This matters because checkpoints are sometimes discarded, so that their steps run again:
 * - A manual retry discards step errors.
 * - When a handler throws, the results of `provisional` steps are discarded.
 * A checkpoint that the handler has acted on must be kept. Suppose a card was declined, and the `catch` block charged a wallet
 * instead. If we discarded the error, the replay could charge the card too.
 */
import type { StepCall, Task } from './calls.ts';
import type { StepJournal } from './journal.ts';

/** How deep to follow an error's `cause` chain, because a handler may wrap an error several times. */
const MAX_CAUSES = 5;

export class Trail {
  /** Step results are numbered in the order they were saved. This is the highest number that the handler has received. */
  position = 0;
  /**
   * The steps with the `provisional` option that have returned since the handler last called a step or wait. The handler can
   * still reject their results by throwing.
   */
  provisional: StepCall[] = [];
  /** True if the handler has received a step's result or caused a side effect, and hasn't called a step or wait since. */
  hasNoNewCall = false;
  /**
   * The names of failed steps whose errors the handler caught and then acted on, for example by running another step. The names
   * wait here until `keep_errors` records them in the database.
   */
  readonly handledErrors: string[] = [];
  readonly #journal: StepJournal;
  /**
   * Failed steps whose errors the handler has just received. Its next step, wait or side effect moves them to `handledErrors`.
   */
  #newErrors: string[] = [];
  /** Maps each checkpointed error that the handler has received to the name of its step. */
  #errors: WeakMap<object, string> | undefined;

  constructor(journal: StepJournal) {
    this.#journal = journal;
  }

  noteCall({ isContinuation }: Task): void {
    if (!isContinuation) this.noteEffect();
    this.provisional = [];
    this.hasNoNewCall = false;
  }

  /** Records that the handler did something with a side effect, such as calling `ctx.enqueue`. */
  noteEffect(): void {
    if (this.#newErrors.length > 0) this.handledErrors.push(...this.#newErrors.splice(0));
    this.hasNoNewCall = true;
  }

  /** Drops the errors from a finished iteration, because its steps have been deleted. */
  forget(prefix: string): void {
    this.#newErrors = this.#newErrors.filter((name) => !name.startsWith(prefix));
  }

  noteValue(call: StepCall, position: number): void {
    const journal = this.#journal;
    this.#noteResult(position);
    // A handler can reject a `provisional` step's result by throwing before its next step. But if we are replaying this result
    // and later checkpoints exist, an earlier attempt already accepted it and moved on, so it can no longer be rejected.
    if (call.task.rejectResult && (position > journal.loadedUpTo || journal.hasReplayedAll))
      this.provisional.push(call);
  }

  noteError({ name }: StepCall, position: number, error: object): void {
    this.#noteResult(position);
    if (this.#journal.loaded.get(name)?.is_built_on !== true) this.#newErrors.push(name);
    (this.#errors ??= new WeakMap()).set(error, name);
  }

  /**
   * Returns the name of the step that `thrown`, or one of its causes, came from. It also looks inside the `AggregateError` that
   * `Promise.any` throws.
   */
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
      // Ignore errors here, because the thrown value may have a getter that throws.
    }
    return undefined;
  }

  #noteResult(position: number): void {
    this.position = Math.max(this.position, position);
    this.hasNoNewCall = true;
  }
}
