/**
 * Every `HandlerResult` reaches the database through this file. The handler's work is done by then, so nothing here may take so
 * long that the lease expires, or turn a success into a retry:
 *
 * 1. The functions of `ctx.defer` run, middleware finishes, buffered output is stored, and the worker frees the slot. The
 *    report waits for these, but only briefly once time is short: at the time limit, when heartbeats fail, or at a shutdown.
 * 2. The report is sent, and repeated until the database has it (`report.ts`).
 * 3. `onError`, and middleware that has asked, learn whether the job will run again.
 *
 * The heartbeats go on until the report is stored.
 */
import type { OnError } from '../handlers/context.ts';
import { Escalate, Snooze } from '../jobs/errors.ts';
import { Interruption, keepsLease, LeaseLost, SHUTTING_DOWN } from '../leases/handler-result.ts';
import type { HandlerResult } from '../leases/handler-result.ts';
import type { ClaimedJob } from '../leases/store.ts';
import { waitAtMost, waitFields } from '../lib/async.ts';
import { errorFields, isKind } from '../lib/errors.ts';
import { MIDDLEWARE_GRACE_MS } from '../lib/limits.ts';
import type { OutputWriter } from '../output/writer.ts';
import { report } from './report.ts';
import type { ReportInput, ReportResult } from './report.ts';
import type { Ended, OpenHooks } from './run-hooks.ts';

interface WrapUpInput extends Omit<ReportInput, 'runMs' | 'steps'> {
  /** Local milliseconds at which the platform ends this invocation. */
  readonly deadline: number;
  /** Fires when the worker stops. */
  readonly stopping: AbortSignal;
  readonly job: ClaimedJob;
  readonly onError: OnError | undefined;
}

/** What an attempt has when its handler has ended. */
interface Handled extends Ended, Pick<ReportInput, 'steps' | 'minDelayMs'> {
  readonly runMs: number;
  /** Only if the attempt has failed because the worker stopped it. */
  readonly stopError: Error | undefined;
  /** How much longer the report may be delayed once time is short. */
  readonly graceMs: number;
  readonly deferred: (() => unknown)[] | undefined;
  readonly hooks: OpenHooks | undefined;
  /** A function, because middleware may create the writer after the handler has ended. */
  readonly getOutput: () => OutputWriter | undefined;
  /** Ends the output, and frees the slot. Returns what the report should wait for. */
  readonly leave: (hasLease: boolean) => Promise<unknown> | undefined;
  /** Called when the report is over. */
  readonly onReported: (outcome: ReportResult) => void;
}

/** The end of one attempt. No method rejects. */
export class WrapUp {
  readonly #input: WrapUpInput;
  #isHurried = false;
  /** It is set while the report waits. */
  #onHurry: (() => void) | undefined;
  /** Undefined until the report is over. */
  #willRetry: boolean | undefined;
  #whenReported: ((willRetry: boolean) => void)[] | undefined;
  /** The calls of `onError`. */
  #tracking: Promise<void>[] | undefined;

  constructor(input: WrapUpInput) {
    this.#input = input;
  }

  async run(handled: Handled): Promise<ReportResult> {
    const { clock, timer, log, job, lease, store, complete, getUntil, stopping } = this.#input;
    const { deferred, hooks, runMs, graceMs, steps, minDelayMs } = handled;
    // A handler that hangs, or returns on its signal, has thrown nothing. So `onError` gets the reason for which it was
    // stopped.
    if (this.#tracking === undefined && handled.stopError) this.track(handled.stopError);
    if (deferred !== undefined) await this.#delayReport(this.cleanUp(deferred), graceMs);
    const hooksEndAt = hooks && this.#getGraceEnd();
    let { result } = handled;
    if (hooks !== undefined || handled.getOutput() !== undefined) {
      const finishing = this.#finishHooksAndOutput(handled, (changed) => (result = changed));
      await this.#delayReport(finishing, graceMs);
    }
    const hooksDone = hooks?.seal();
    // A pause without a finished step costs an attempt. If a shutdown has caused it, release the job instead, which is free.
    const final = result.kind === 'paused' && stopping.aborted ? SHUTTING_DOWN : result;
    const leaving = handled.leave(keepsLease(final));
    await (leaving && this.#delayReport(leaving, graceMs));

    const input = {
      clock,
      timer,
      log,
      lease,
      store,
      complete,
      getUntil,
      runMs,
      steps,
      minDelayMs,
    };
    const outcome = await report(input, final);
    handled.onReported(outcome);

    const willRetry = (this.#willRetry = runsAgain(outcome, job.attempt < job.max_attempts));
    for (const resolve of this.#whenReported ?? []) resolve(willRetry);
    // A serverless host may freeze the process once this attempt returns, so wait for `onError` and the middleware.
    const tracking =
      this.#tracking && this.#waitUntil(this.#getGraceEnd(), Promise.all(this.#tracking));
    if (hooksDone && !(await this.#waitUntil(hooksEndAt ?? 0, hooksDone)))
      log.warn('middleware_too_slow');
    if (tracking) await tracking;
    return outcome;
  }

  /** Calls the functions of `ctx.defer`, the last one first. If one hangs or throws, the others still run. */
  async cleanUp(deferred: readonly (() => unknown)[]): Promise<void> {
    const { clock, timer, log } = this.#input;
    const endsAt = this.#getGraceEnd();
    for (const run of deferred.toReversed()) {
      const waited = await waitAtMost(timer, endsAt - clock.now(), async () => await run());
      if (waited.kind !== 'value') log.warn('defer_failed', waitFields(waited));
    }
  }

  /** From now on, the report waits at most `graceMs` for each thing that should precede it. */
  hurry(): void {
    this.#isHurried = true;
    this.#onHurry?.();
  }

  /** Resolves when the report is over: whether the job will run again. */
  async willRetry(): Promise<boolean> {
    return (
      this.#willRetry ?? (await new Promise((resolve) => (this.#whenReported ??= []).push(resolve)))
    );
  }

  /** Tells the app's error tracker after the report, in the asynchronous context of this call. */
  track(error: unknown): void {
    const { onError, job, log } = this.#input;
    if (onError === undefined || !isFailure(error)) return;
    const { job_id: id, type, queue, attempt, max_attempts: maxAttempts } = job;
    const tracking = this.willRetry()
      .then((willRetry) => onError(error, { id, type, queue, attempt, maxAttempts, willRetry }))
      // The job's own error may quote its payload, so it stays out of the log.
      .catch((thrown: unknown) =>
        log.warn('on_error_failed', thrown === error ? {} : errorFields(thrown)),
      );
    (this.#tracking ??= []).push(tracking);
  }

  /** @param onResult gets the result that counts after the middleware */
  async #finishHooksAndOutput(
    handled: Handled,
    onResult: (result: HandlerResult) => void,
  ): Promise<void> {
    const { result, thrown, hooks, getOutput } = handled;
    const hasLease = keepsLease(result);
    if (hooks !== undefined) {
      // Start storing the handler's output now, because a slow hook may leave no time for that.
      if (hasLease) void getOutput()?.flush();
      const closing = hooks
        .close({ result, thrown, step: handled.steps?.step })
        .then((ended) => onResult(ended.result));
      await this.#waitUntil(this.#getGraceEnd(), closing);
    }
    if (hasLease) await getOutput()?.flush();
  }

  /** Waits for work that should come before the report. Once time is short, it waits only for `graceMs` more. */
  async #delayReport(work: Promise<unknown>, graceMs: number): Promise<void> {
    let cancel: (() => void) | undefined;
    await new Promise<void>((resolve) => {
      this.#onHurry = () => void (cancel ??= this.#input.timer.after(graceMs, resolve));
      if (this.#isHurried) this.#onHurry();
      work.then(() => resolve(), resolve);
    });
    this.#onHurry = undefined;
    cancel?.();
  }

  /** The app's code gets a few seconds from now, and at most half of what is left of the invocation. */
  #getGraceEnd(): number {
    const now = this.#input.clock.now();
    return now + Math.min(MIDDLEWARE_GRACE_MS, (this.#input.deadline - now) / 2);
  }

  /** Returns whether the work has ended in time. */
  async #waitUntil(endsAt: number, work: Promise<unknown>): Promise<boolean> {
    const { clock, timer } = this.#input;
    return (await waitAtMost(timer, endsAt - clock.now(), () => work)).kind !== 'timeout';
  }
}

/** @param hasAttempts whether attempts are left, which is the best guess if the report may not have been stored */
function runsAgain({ outcome }: ReportResult, hasAttempts: boolean): boolean {
  if (outcome === 'lease_lost' || outcome === 'unknown') return hasAttempts;
  return !ENDS.has(outcome);
}

const ENDS = new Set<ReportResult['outcome']>(['succeeded', 'cancelled', 'dead', 'escalated']);

/** Some errors are only control flow: a job that waits, asks a person or never began has not failed. */
function isFailure(error: unknown): boolean {
  return !(
    isKind(error, Snooze) ||
    isKind(error, Escalate) ||
    isKind(error, LeaseLost) ||
    isKind(error, Interruption)
  );
}
