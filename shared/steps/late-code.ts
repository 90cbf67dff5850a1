/**
 * Recovers from an attempt that has ended too early. In `Promise.all([ctx.sleep(…), query().then(…)])`, the scheduler sees
 * only the sleep, and suspends the job while the query is pending. What runs after the query is "late code".
 *
 * So after a suspension, a step's backoff or a pause, the invocation stays alive for `suspendGrace`, without using a
 * concurrency slot. If the handler continues, we make the job due again, and raise its idle timeout to over twice the
 * observed delay. A long-lived process also notices code that continues after the grace period.
 */
import type { JobStopped } from '../jobs/errors.ts';
import { waitAtMost } from '../lib/async.ts';
import type { JournalInput, StepJournal } from './journal.ts';

/** The shortest idle timeout for a handler that is likely to be busy outside of steps. */
export const MIN_IDLE_MS = 1000;
const BRIEF_TRIES = 10;

export const RACE_ADVICE =
  'A wait that loses Promise.race stays open, and can stall the code after it. Use ctx.race.';
const ADVICE = `Anything else that you await during a wait must be inside a step. ${RACE_ADVICE}`;

export interface LateCodeInput extends JournalInput {
  /** The handler's abort signal. */
  readonly signal: AbortSignal;
  readonly hasReadSignal: () => boolean;
}

/** What the handler has done: it has made a call, or has ended in this way. */
export type Activity = { readonly call: string } | { readonly handler: string };

type TimedActivity = Activity & { readonly after_ms: number };

/** Watches a handler from the moment the scheduler considers it idle. */
export class LateCode {
  readonly #input: LateCodeInput;
  readonly #journal: StepJournal;
  readonly #activity: Promise<TimedActivity>;
  /** Only the first call counts. */
  note!: (activity: Activity) => void;

  /** @param silentMs for how long the handler has done nothing already */
  constructor(input: LateCodeInput, journal: StepJournal, silentMs: number) {
    this.#input = input;
    this.#journal = journal;
    const since = input.clock.now() - silentMs;
    // Measure here, not in `#resume`, which waits for the report. A slow report would make brief code look too long to
    // resume.
    this.#activity = new Promise((resolve) => {
      this.note = (activity) => resolve({ ...activity, after_ms: input.clock.now() - since });
    });
  }

  /**
   * Call this after the attempt is reported, because a job that is still leased cannot be resumed.
   *
   * @param leftMs how long the invocation can stay
   * @param fireSignal is called when the grace is over, or the handler has gone on
   */
  watch(leftMs: number, fireSignal: () => void): void {
    const { timer, store } = this.#input;
    const resumed = this.#activity.then((activity) => this.#resume(activity));
    const graceMs = Math.min(store.lateCode?.graceMs ?? 0, leftMs);
    // Wait one more turn, so that the invocation is still alive to record a handler that ends when its signal fires.
    const watching = waitAtMost(timer, graceMs, () => resumed)
      .then(fireSignal)
      .then(() => timer.turn?.());
    store.lateCode?.keepAlive(watching);
  }

  #resume(activity: TimedActivity): void {
    const { log, store, lease, signal, hasReadSignal, startedAt, deadlineAt } = this.#input;
    const { idleMs, hasProgress } = this.#journal;
    const fields = { ...activity, advice: ADVICE };
    // We fire the abort signal (`interrupted`) when the grace period ends. Code that reacts to it is late in every attempt,
    // so resuming would loop forever. Other reasons don't count, because a time limit may merely coincide with the
    // suspension.
    const mayBeDueToAbort =
      hasReadSignal() && (signal.reason as JobStopped | undefined)?.why === 'interrupted';
    // Also give up once the idle timeout exceeds half an attempt, the most that the scheduler waits. Under a short time
    // limit, one slow query could cause that, so brief code gets `BRIEF_TRIES`, each of which adds `MIN_IDLE_MS` to `idleMs`.
    const leastMs = fields.after_ms < MIN_IDLE_MS ? BRIEF_TRIES * MIN_IDLE_MS : 0;
    const fitsNoAttempt = !hasProgress && idleMs > Math.max((deadlineAt - startedAt) / 2, leastMs);
    if (mayBeDueToAbort || fitsNoAttempt) {
      log.error('branch_stalled', fields);
      // If this write fails, the stall is still in the log.
      return store.lateCode?.keepAlive(store.lateCode.recordStall(lease).catch(() => undefined));
    }
    log.warn('handler_late', fields);
    store.lateCode?.resume(
      lease,
      Math.round(MIN_IDLE_MS + Math.max(2 * fields.after_ms, hasProgress ? 0 : idleMs)),
    );
  }
}
