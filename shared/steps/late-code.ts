/**
 * Recovers from an attempt that ended too early. In `Promise.all([ctx.sleep(…), query().then(…)])`, the scheduler only sees the
 * sleep, so it suspends the job while the query is still pending. We call the code that runs after the query "late code".
 *
 * To detect late code, the invocation stays alive for `suspendGrace` after a suspension, a step's backoff or a pause. It doesn't
 * use a concurrency slot during that time. If the handler continues, we make the job due again. The next attempt then waits more
 * than twice the observed delay before it treats the handler as idle. A long-lived process can also detect code that continues
 * after the grace period.
 */
import type { JobStopped } from '../jobs/errors.ts';
import { waitAtMost } from '../lib/async.ts';
import type { JournalInput, StepJournal } from './journal.ts';

/**
 * If a handler is probably doing work outside of steps, wait at least this long before treating it as idle and suspending the
 * job.
 */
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

/** A sign that the handler was still running: either the name of a call that it made, or how it ended. */
export type Activity = { readonly call: string } | { readonly handler: string };

type TimedActivity = Activity & { readonly after_ms: number };

/** Watches a handler that appeared to be idle, and resumes its suspended job if the handler turns out to be still running. */
export class LateCode {
  readonly #input: LateCodeInput;
  readonly #journal: StepJournal;
  readonly #activity: Promise<TimedActivity>;
  /** Records activity from the handler. Calls after the first are ignored. */
  note!: (activity: Activity) => void;

  /** @param silentMs how long the handler has already been inactive */
  constructor(input: LateCodeInput, journal: StepJournal, silentMs: number) {
    this.#input = input;
    this.#journal = journal;
    const since = input.clock.now() - silentMs;
    // Measure how long the handler was inactive as soon as it continues. `#resume` only runs after the attempt is reported, so
    // measuring there would add the time spent reporting, which could keep the job from being resumed.
    this.#activity = new Promise((resolve) => {
      this.note = (activity) => resolve({ ...activity, after_ms: input.clock.now() - since });
    });
  }

  /**
   * Starts the grace period. Call this after reporting the attempt, because a job can't be resumed while it is still leased.
   *
   * @param leftMs how much longer the invocation can stay alive
   * @param fireSignal called when the grace period ends or the handler continues
   */
  watch(leftMs: number, fireSignal: () => void): void {
    const { timer, store } = this.#input;
    const resumed = this.#activity.then((activity) => this.#resume(activity));
    const graceMs = Math.min(store.lateCode?.graceMs ?? 0, leftMs);
    // After firing the handler's abort signal, keep the invocation alive for one more turn of the event loop, so that we notice
    // if the abort makes the handler end.
    const watching = waitAtMost(timer, graceMs, () => resumed)
      .then(fireSignal)
      .then(() => timer.turn?.());
    store.lateCode?.keepAlive(watching);
  }

  #resume(activity: TimedActivity): void {
    const { log, store, lease, signal, hasReadSignal, startedAt, deadlineAt } = this.#input;
    const { idleMs, hasProgress } = this.#journal;
    const fields = { ...activity, advice: ADVICE };
    // Shortly after suspending a job, we abort its handler's signal with `interrupted`. Don't resume the job if the handler may
    // just be reacting to that abort, because every attempt would do the same and the job would loop forever. Other abort reasons
    // don't prevent a resume, because a timeout may simply have coincided with the suspension.
    const mayBeDueToAbort =
      hasReadSignal() && (signal.reason as JobStopped | undefined)?.why === 'interrupted';
    // Each resume raises `idleMs`, the time we wait for an inactive handler before suspending its job. If the job isn't making
    // progress, give up once `idleMs` exceeds half the attempt's time limit, because we never wait longer than that.
    // With a short time limit, a single slow query could make us give up. So a handler that continued within `MIN_IDLE_MS` gets
    // `BRIEF_TRIES` resumes, each of which adds `MIN_IDLE_MS` to `idleMs`.
    const leastMs = fields.after_ms < MIN_IDLE_MS ? BRIEF_TRIES * MIN_IDLE_MS : 0;
    const fitsNoAttempt = !hasProgress && idleMs > Math.max((deadlineAt - startedAt) / 2, leastMs);
    if (mayBeDueToAbort || fitsNoAttempt) {
      log.error('branch_stalled', fields);
      // Ignore a failure to record the problem in the database, because it was already logged above.
      return store.lateCode?.keepAlive(store.lateCode.recordStall(lease).catch(() => undefined));
    }
    log.warn('handler_late', fields);
    store.lateCode?.resume(
      lease,
      Math.round(MIN_IDLE_MS + Math.max(2 * fields.after_ms, hasProgress ? 0 : idleMs)),
    );
  }
}
