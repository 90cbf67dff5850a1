/**
 * Runs the function of one step, with its `check`, `timeout`, `attempts` and `backoff`. It stores these states:
 *
 * - `begun`, only with a `check`, before the function runs. A run that finds it calls `check` first.
 * - `retrying` after an error. With a `check` the step stays `begun`, unless the error is a `StepNotDone`.
 * - `failed` after a permanent error, or after the last of `attempts`.
 * - `done` with the result.
 * - `rejected` if the result is `provisional`, and the handler has thrown. Then the step is `retrying` again.
 */
import { AskPerson, JobStopped, TransientError } from '../jobs/errors.ts';
import { isKind, LeaseholdError } from '../lib/errors.ts';
import { milliseconds } from '../lib/time.ts';
import { createAsyncScope, webRandom } from '../lib/web-ports.ts';
import { createOutputFunctions } from '../output/writer.ts';
import type { Output } from '../output/writer.ts';
import { thrownEnding } from '../worker/ending.ts';
import type { LoadedStep, StepWrite, Wait } from '../worker/store.ts';
import { errorDetails, StepNotDone } from './errors.ts';
import type { StepJournal } from './journal.ts';
import { toStepResult } from './result.ts';
import type { Running, SchedulerInput } from './scheduler.ts';
import type { StepContext, StepOptions } from './types.ts';

/** For steps whose errors do not use up the attempts of their job. */
const OWN_ATTEMPTS = 5;
const MAX_BACKOFF_MS = 3_600_000;
/** A pause up to this length passes within the attempt. */
const SHORT_PAUSE_MS = 5000;
const JITTER = 0.25;

export interface StepRunInput extends SchedulerInput {
  /** Whether the job would have no attempt left if it failed now. */
  readonly isLastAttempt: () => boolean;
  /** That of the job. */
  readonly idempotencyKey: string;
  readonly write: (output: Output) => void;
}

/** The step whose function has called the code that runs now. */
export const currentStep = createAsyncScope<{
  readonly name: string;
  readonly journal: StepJournal;
  readonly write: (output: Output) => void;
}>();

interface Step extends StepOptions<unknown, unknown> {
  readonly name: string;
  readonly run: (step: StepContext) => unknown;
  /** Whether it runs beside other steps or waits. */
  readonly isParallel: () => boolean;
}

/** A step that may run. */
export class StepRun {
  readonly #input: StepRunInput;
  readonly #journal: StepJournal;
  readonly #step: Step;
  readonly #timeoutMs: number | undefined;
  readonly #backoff: { readonly initialMs: number; readonly maxMs: number } | undefined;
  #failures: number;
  #mayHaveHappened: boolean;
  #startedAt: number;
  #running: Running = { isDropped: false };
  /** Why the scheduler has stopped the step. */
  #stopReason: unknown;
  /** Stops what the step waits for now. */
  #abort: AbortController | undefined;

  /** @throws {LeaseholdError} `invalid_request` if an option is invalid */
  constructor(
    input: StepRunInput,
    journal: StepJournal,
    step: Step,
    before: LoadedStep | undefined,
  ) {
    const { timeout, backoff, attempts = 1 } = step;
    if (!(attempts >= 1))
      throw new LeaseholdError('invalid_request', '"attempts" must be 1 or more.');
    if (step.provisional && step.check)
      throw new LeaseholdError('invalid_request', 'A step with a "check" cannot be "provisional".');
    this.#input = input;
    this.#journal = journal;
    this.#step = step;
    this.#startedAt = input.clock.now();
    this.#failures = before?.count ?? 0;
    this.#mayHaveHappened = before?.state === 'begun' && step.check !== undefined;
    this.#timeoutMs = timeout === undefined ? undefined : milliseconds(timeout);
    if (backoff === undefined) return;
    const initialMs = milliseconds(typeof backoff === 'object' ? backoff.initial : backoff);
    const maxMs =
      typeof backoff === 'object' ? milliseconds(backoff.max) : Math.max(initialMs, MAX_BACKOFF_MS);
    this.#backoff = { initialMs, maxMs };
  }

  /** Stores the outcome, returns the wait for a long pause, or throws the error for which the attempt fails. */
  async work(running: Running): Promise<Wait | undefined> {
    const { timer, stepBudget } = this.#input;
    this.#running = running;
    running.onAbort = (reason = new JobStopped('interrupted')) => {
      this.#stopReason = reason;
      this.#abort?.abort(reason);
    };
    for (;;) {
      const pauseMs = await this.#runOnce();
      if (pauseMs === undefined) return undefined;
      if (pauseMs > Math.min(SHORT_PAUSE_MS, this.#journal.msToPause) || stepBudget.left <= 0)
        return { name: this.#step.name, kind: 'step' };
      stepBudget.left -= 1;
      await timer.sleep(pauseMs, this.#createAbort().signal);
    }
  }

  /** Replaces the stored result by an error of the handler. */
  async rejectResult(error: object): Promise<void> {
    this.#failures += 1;
    await this.#save('rejected', error);
    if (this.#failures >= (this.#step.attempts ?? OWN_ATTEMPTS)) await this.#save('failed', error);
  }

  /** Returns the milliseconds until the next run, or undefined if the step has ended. */
  async #runOnce(): Promise<number | undefined> {
    const { check, run } = this.#step;
    this.#startedAt = this.#input.clock.now();
    if (check !== undefined) {
      if ((await this.#findResult()) || (await this.#save('begun'))) return undefined;
      this.#mayHaveHappened = true;
    }
    let result: unknown;
    try {
      result = await this.#callFunction(run);
    } catch (thrown) {
      return await this.#onThrown(thrown);
    }
    return void (await this.#save('done', result));
  }

  async #onThrown(thrown: unknown): Promise<number | undefined> {
    const { attempts = this.#backoff || this.#step.provisional ? OWN_ATTEMPTS : Infinity } =
      this.#step;
    const isNotDone = isKind(thrown, StepNotDone);
    const error = isNotDone ? thrown.failure : thrown;
    const ending = thrownEnding(error, this.#input.clock.now());
    this.#mayHaveHappened &&= !isNotDone;
    // A step that was stopped, or that snoozes, has not failed.
    if (ending.kind !== 'failed' || this.#stopReason !== undefined) {
      // With a row, only this step snoozes, and the waits beside it go on.
      const snoozesAlone =
        ending.kind === 'snoozed' && !this.#mayHaveHappened && this.#step.isParallel();
      if (isNotDone || snoozesAlone) await this.#save('not_done');
      throw error;
    }
    this.#failures += 1;
    const isPermanent = ending.failureClass === 'permanent';
    // The loser of a race must not take the job with it. So the handler gets its last error, and decides.
    const isLast =
      this.#failures >= attempts ||
      (!this.#backoff && this.#input.isLastAttempt() && this.#step.isParallel());
    const runsAgain = !isPermanent && !isLast;
    const pauseMs = runsAgain ? this.#getPauseMs(ending.retryAfterMs) : undefined;
    // The handler's own transaction may have committed the step, and only its response was lost.
    if (await this.#save(this.#mayHaveHappened ? 'begun' : 'retrying', ending.error, pauseMs))
      return undefined;
    if (pauseMs !== undefined) return pauseMs;
    if (runsAgain) throw error;
    // Never tell the handler that a payment has failed, if only its response was lost.
    if (isPermanent || !(await this.#findResult()))
      await this.#save('failed', { ...ending.error, ...errorDetails(error) });
    return undefined;
  }

  #getPauseMs(retryAfterMs = 0): number | undefined {
    if (this.#backoff === undefined) return undefined;
    const { initialMs, maxMs } = this.#backoff;
    const pauseMs = Math.min(initialMs * 2 ** (this.#failures - 1) || 0, maxMs);
    return Math.round(Math.max(pauseMs * (1 + JITTER * webRandom.next()), retryAfterMs));
  }

  /** Asks the check whether the step has happened, if it may have. If so, this stores its result. */
  async #findResult(): Promise<boolean> {
    const { name, check } = this.#step;
    if (!this.#mayHaveHappened) return false;
    if (typeof check !== 'function')
      throw new AskPerson(
        `Step "${name}": The outcome is unknown. Record whether it happened, and send the job back.`,
      );
    const found = (await this.#callFunction(check)) ?? undefined;
    return found !== undefined && (await this.#save('done', found));
  }

  /** JavaScript cannot kill a function. So after its time-out, we only ignore what it writes and returns. */
  #callFunction(run: Step['run']): Promise<unknown> {
    const { name, timeout } = this.#step;
    const abort = this.#createAbort();
    let isLate = false;
    const write = (output: Output): void => {
      if (!isLate && !this.#running.isDropped) this.#input.write({ ...output, step: name });
    };
    const context: StepContext = {
      name,
      idempotencyKey: `${this.#input.idempotencyKey}/${encodeURIComponent(name)}`,
      // Node creates a signal only when it is read.
      get signal() {
        return abort.signal;
      },
      ...createOutputFunctions(write),
    };
    const result = currentStep.run({ name, journal: this.#journal, write }, () => run(context));
    const timeoutMs = this.#timeoutMs;
    if (timeoutMs === undefined) return result;
    return new Promise((resolve, reject) => {
      const cancel = this.#input.timer.after(timeoutMs, () => {
        const message = `Step "${name}" took longer than ${timeout}.`;
        isLate = true;
        reject(new TransientError('step_timeout', message));
        abort.abort(new DOMException(message, 'TimeoutError'));
      });
      void result.then(resolve, reject).finally(cancel);
    });
  }

  #createAbort(): AbortController {
    if (this.#stopReason !== undefined) throw this.#stopReason as Error;
    return (this.#abort = new AbortController());
  }

  /** Returns whether the step has an outcome now. */
  async #save(
    state: Extract<StepWrite, { routine: 'save_step' }>['state'],
    value?: unknown,
    backoff_ms?: number,
  ): Promise<boolean> {
    if (this.#running.isDropped) throw this.#stopReason as Error;
    const { name } = this.#step;
    const stored = await this.#journal.write({
      routine: 'save_step',
      name,
      state,
      ...toStepResult(name, value),
      failures: this.#failures,
      took_ms: Math.round(this.#input.clock.now() - this.#startedAt),
      backoff_ms,
    });
    return stored.position !== null;
  }
}
