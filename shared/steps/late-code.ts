/**
 * Nobody can see whether a handler is still busy outside of steps, as with a query beside a wait. So when an attempt ends for its
 * waits, a backoff or a hand-over, the invocation stays for `suspendGrace`, without a slot. If the handler goes on, the job resumes, and from
 * then on gives it twice that time before an attempt ends. A process that lives on also notices code that comes later.
 */
import type { JobStopped } from '../jobs/errors.ts';
import { waitAtMost } from '../lib/async.ts';
import type { JournalInput, StepJournal } from './journal.ts';

/** The time that a handler gets under its lease, if there is a reason to think that it is busy. */
export const MIN_IDLE_MS = 1000;
const BRIEF_TRIES = 10;

const ADVICE = 'During a wait, put all that you await into steps.';

export interface LateCodeInput extends JournalInput {
  /** The signal of the handler. */
  readonly signal: AbortSignal;
  readonly hasReadSignal: () => boolean;
}

/** What the handler has done: it has made a call, or has ended in this way. */
export type Activity = { readonly call: string } | { readonly handler: string };

type TimedActivity = Activity & { readonly after_ms: number };

/** Watches a handler from the moment at which the scheduler takes it for idle. */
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
    // Timed at once, because otherwise a slow report would make brief code look too long for any attempt.
    this.#activity = new Promise((resolve) => {
      this.note = (activity) => resolve({ ...activity, after_ms: input.clock.now() - since });
    });
  }

  /**
   * Call this after the report, because only then the job can resume.
   *
   * @param leftMs how long the invocation can stay
   * @param fireSignal is called when the grace is over, or the handler has gone on
   */
  watch(leftMs: number, fireSignal: () => void): void {
    const { timer, store } = this.#input;
    const resumed = this.#activity.then((activity) => this.#resume(activity));
    const graceMs = Math.min(store.lateCode?.graceMs ?? 0, leftMs);
    const watching = waitAtMost(timer, graceMs, () => resumed).then(fireSignal);
    store.lateCode?.keepAlive(watching);
  }

  #resume(activity: TimedActivity): void {
    const { log, store, lease, signal, hasReadSignal, startedAt, deadlineAt } = this.#input;
    const { idleMs, hasProgress } = this.#journal;
    const fields = { ...activity, advice: ADVICE };
    // Code that waits for the signal goes on in each attempt, however long we wait. So resuming it would never end.
    // That holds only for the signal at the end of the grace: a time limit may just have met the suspension.
    const mayBeDueToAbort =
      hasReadSignal() && (signal.reason as JobStopped | undefined)?.why === 'interrupted';
    // Under a short time limit, one slow query can make even brief code late. So that gets a few tries, which `idleMs` counts.
    const leastMs = fields.after_ms < MIN_IDLE_MS ? BRIEF_TRIES * MIN_IDLE_MS : 0;
    const fitsNoAttempt = !hasProgress && idleMs > Math.max((deadlineAt - startedAt) / 2, leastMs);
    if (mayBeDueToAbort || fitsNoAttempt) return log.error('branch_stalled', fields);
    log.warn('handler_late', fields);
    store.lateCode?.resume(
      lease,
      Math.round(MIN_IDLE_MS + Math.max(2 * fields.after_ms, hasProgress ? 0 : idleMs)),
    );
  }
}
