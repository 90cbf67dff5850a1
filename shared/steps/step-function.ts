/**
 * One call of a step's function or of its `check`, within the step's `timeout` and the time limit of the job. JavaScript cannot
 * kill a function. So when its time is up, we only ignore what it writes and returns.
 */
import { currentHandler } from '../jobs/current-handler.ts';
import { TransientError } from '../jobs/errors.ts';
import type { JobStopped } from '../jobs/errors.ts';
import { waitAtMost } from '../lib/async.ts';
import { isKind } from '../lib/errors.ts';
import { createAsyncScope } from '../lib/web-ports.ts';
import { createOutputFunctions } from '../output/writer.ts';
import type { Output } from '../output/writer.ts';
import type { Running } from './calls.ts';
import { StepNotDone } from './errors.ts';
import type { StepJournal } from './journal.ts';
import type { SchedulerInput } from './scheduler.ts';
import type { StepContext, StepOptions } from './types.ts';

/** How long a step with a `check` may take to stop when it has lost a race. */
const LOSER_GRACE_MS = 5000;

export interface StepFunctionInput extends SchedulerInput {
  /** For how long after the time limit the result of a step still counts. There must be time to store it. */
  readonly overtimeMs: number;
  /** Set only if middleware has this hook. Returns the error to use instead. */
  readonly mapError?: ((error: unknown, step?: string) => Promise<unknown>) | undefined;
  readonly write: (output: Output) => void;
  /** Called with the `ended` promise of each function that starts. */
  readonly onCall?: (ended: Promise<void>) => void;
}

/** The step of the current async context. */
export const currentStep = createAsyncScope<{
  readonly name: string;
  readonly journal: StepJournal;
  readonly write: (output: Output) => void;
}>();

interface TimedStep extends Pick<StepOptions<unknown, unknown>, 'timeout'> {
  readonly name: string;
  readonly timeoutMs: number | undefined;
}

/** `isRunaway` says that the function has ignored the time limit of the job. */
export type Settled =
  { readonly value: unknown } | { readonly thrown: unknown; readonly isRunaway?: true };

/** The phase that the function is in. It only moves forward, and skips `stopping` if nothing stops it. */
type Phase =
  | { readonly is: 'running' }
  /** Its signal has fired. At the time limit, `error` replaces what it throws, which is usually just an abort error. */
  | { readonly is: 'stopping'; readonly reason: JobStopped; readonly error?: Error }
  | { readonly is: 'returned' | 'threw' }
  /** Its time is up, so nothing that it does counts. It is `abandoned` while it still runs, and `discarded` afterwards. */
  | { readonly is: 'abandoned' | 'discarded' };

export class StepFunction {
  /** Resolves when the function has really ended, which may be long after we gave up on it. */
  ended = Promise.resolve();
  readonly #input: StepFunctionInput;
  readonly #step: TimedStep;
  readonly #running: Running;
  readonly #abort = new AbortController();
  readonly #timers: (() => void)[] = [];
  #phase: Phase = { is: 'running' };
  #resolve: ((settled: Settled) => void) | undefined;
  #endsSoon: Promise<boolean> | undefined;

  constructor(input: StepFunctionInput, step: TimedStep, running: Running) {
    this.#input = input;
    this.#step = step;
    this.#running = running;
  }

  call(
    run: (step: StepContext) => unknown,
    facts: Pick<StepContext, 'attempt' | 'idempotencyKey'>,
    journal: StepJournal,
  ): Promise<Settled> {
    const { timer, lease, hasReadSignal, mapError } = this.#input;
    const { name, timeoutMs } = this.#step;
    const abort = this.#abort;
    const write = (output: Output) => this.#write(output);
    let wasSignalRead = false;
    const context: StepContext = {
      name,
      ...facts,
      // A getter, because Node creates the signal only when it is read, and we need to know whether the step has read it.
      get signal() {
        wasSignalRead = true;
        return abort.signal;
      },
      ...createOutputFunctions(write),
    };
    let result = currentStep.run({ name, journal, write }, () =>
      currentHandler.run({ jobId: lease.job_id }, () => run(context)),
    );
    // Map the error here, so that the step's time limits also apply to a slow hook.
    if (mapError)
      result = result.catch(async (thrown: unknown) => {
        throw this.#phase.is === 'running' ? await mapError(thrown, name) : thrown;
      });
    if (timeoutMs !== undefined) this.#timers.push(timer.after(timeoutMs, () => this.#onTimeout()));
    this.ended = result.then(
      (value) => this.#onReturn(value, wasSignalRead || hasReadSignal()),
      (thrown: unknown) => this.#onThrow(thrown),
    );
    this.#input.onCall?.(this.ended);
    return new Promise((resolve) => (this.#resolve = resolve));
  }

  /** Fires the function's signal. The first reason counts, but a time limit after it still applies. */
  stop(reason: JobStopped): void {
    if (this.#phase.is === 'running') this.#phase = { is: 'stopping', reason };
    if (this.#phase.is !== 'stopping') return;
    if (isTimeLimit(reason)) {
      const message = `Step "${this.#step.name}" reached its job's time limit. Raise "timeout" in defineJob, or split the step.`;
      const error = new TransientError(message, { code: reason.why });
      const giveUp = () => this.#settle('abandoned', { thrown: error, isRunaway: true });
      this.#timers.push(this.#input.timer.after(this.#input.overtimeMs, giveUp));
      this.#phase = { ...this.#phase, error };
    }
    this.#abort.abort(reason);
  }

  get isRunning(): boolean {
    return ['running', 'stopping', 'abandoned'].includes(this.#phase.is);
  }

  /** Whether the function ends within the grace period that the loser of a race gets. Only the first call waits. */
  endsSoon(): Promise<boolean> {
    const wait = () => waitAtMost(this.#input.timer, LOSER_GRACE_MS, () => this.ended);
    return (this.#endsSoon ??= wait().then(({ kind }) => kind !== 'timeout'));
  }

  #write(output: Output): void {
    const { is } = this.#phase;
    if (is === 'abandoned' || is === 'discarded' || this.#running.state === 'withdrawn') return;
    // Before a retry, the stream of this run is deleted, so a reader would get a late piece without its beginning.
    if (is === 'threw' && output.kind === 'stream') return;
    this.#input.write({ ...output, step: this.#step.name });
  }

  #onTimeout(): void {
    const message = `Step "${this.#step.name}" took longer than ${this.#step.timeout}.`;
    this.#settle('abandoned', { thrown: new TransientError(message, { code: 'step_timeout' }) });
    this.#abort.abort(new DOMException(message, 'TimeoutError'));
  }

  #onReturn(value: unknown, knowsSignal: boolean): void {
    const phase = this.#phase;
    // A function that returns after an abort may have done only half of its work, so its value is discarded. After a
    // cancel we checkpoint it anyway, because its undo needs it.
    const mayBeCutShort =
      phase.is === 'stopping' && phase.reason.why !== 'cancelled' && knowsSignal;
    this.#settle('returned', mayBeCutShort ? { thrown: phase.error ?? phase.reason } : { value });
  }

  #onThrow(thrown: unknown): void {
    const error = this.#phase.is === 'stopping' ? this.#phase.error : undefined;
    this.#settle('threw', { thrown: isKind(thrown, StepNotDone) ? thrown : (error ?? thrown) });
  }

  #settle(is: 'returned' | 'threw' | 'abandoned', settled: Settled): void {
    this.#phase = { is: this.#phase.is === 'abandoned' ? 'discarded' : is };
    for (const cancel of this.#timers) cancel();
    this.#resolve?.(settled);
  }
}

export function isTimeLimit(reason: JobStopped): boolean {
  return reason.why === 'run_deadline_exceeded';
}
