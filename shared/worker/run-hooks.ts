/**
 * Runs the middleware's `run` hooks around an attempt.
 *
 * The hooks can't simply wrap the handler, because the handler's promise may never settle if the job is suspended or ignores its
 * abort signal. So `next` starts the handler, and then waits until the worker passes the attempt's result to `close`. The worker
 * reports whatever result `close` returns.
 *
 * A hook can prevent the handler from running, and can replace an error that occurred outside a step. It can't change any other
 * result.
 */
import type {
  AttemptEnd,
  HandlerJob,
  JobContext,
  Middleware,
  MiddlewareContext,
} from '../handlers/context.ts';
import { missingNext } from '../jobs/middleware.ts';
import { CANCELLED, resultOfThrow } from '../leases/handler-result.ts';
import type { HandlerResult } from '../leases/handler-result.ts';
import { errorFields, LeaseholdError } from '../lib/errors.ts';
import type { Clock } from '../lib/ports.ts';
import { wallTime } from '../lib/steady-clock.ts';
import type { JobLog } from '../output/writer.ts';

/** An attempt's result, along with the thrown error that caused it, if any. */
export interface Ended {
  readonly result: HandlerResult;
  readonly thrown?: unknown;
  /**
   * The step that threw the error, if any. Hooks can't replace a step's error, because it has already been stored with its
   * failure class and backoff.
   */
  readonly step?: string | null | undefined;
}

interface HooksInput {
  readonly job: HandlerJob<unknown>;
  /** The handler's context. Middleware gets only some of its fields, and no steps. */
  readonly context: JobContext;
  /** The middleware's logger. It writes on every attempt, because middleware isn't replayed. */
  readonly log: JobLog;
  readonly clock: Clock;
  /**
   * True for `runBatch`. A batch can contain jobs from many tenants, so its handler must not inherit the async context from any
   * one job's hooks.
   */
  readonly isBatch: boolean;
  /** Starts the handler. */
  readonly begin: () => void;
  /** Called instead of `begin` if a hook throws or returns without calling `next`. */
  readonly onSkip: (result: HandlerResult) => void;
  /** Called with the error whenever a hook fails before the handler starts. */
  readonly onError: (thrown: unknown) => void;
  /** Waits until the attempt's outcome has been reported, and then resolves to true if the job will run again. */
  readonly willRetry: () => Promise<boolean>;
}

/** A handle on an attempt's running hooks. Its methods never reject. */
export interface OpenHooks {
  /**
   * Passes the handler's result to the middleware hooks that are awaiting `next`. Resolves with the attempt's final result once
   * all hooks have finished, or as soon as one calls `willRetry`.
   */
  close(ended: Ended): Promise<Ended>;
  /**
   * Makes the attempt's result final, so that hooks can no longer change it. If a hook has already received the result from
   * `next`, returns a promise that resolves when all hooks have finished.
   */
  seal(): Promise<unknown> | undefined;
}

/** Calls the hooks, outermost first. */
export function openHooks(chain: readonly Middleware[], input: HooksInput): OpenHooks {
  const { job, clock, log } = input;
  const { promise: decided, resolve: decide } = Promise.withResolvers<Ended>();
  let { begin } = input;
  // Start a batch's handler outside the hooks' async context. This works because a `then` callback runs in the context where it
  // was registered.
  if (input.isBatch) void new Promise<void>((resolve) => (begin = resolve)).then(input.begin);
  let hasBegun = false;
  /** The result that `next` most recently delivered to a hook. */
  let seen: Ended | undefined;
  let isSealed = false;
  const { promise: counting, resolve: conclude } = Promise.withResolvers<Ended>();
  const context: MiddlewareContext = {
    env: input.context.env,
    log,
    timeLeftMs: input.context.timeLeftMs,
    get signal() {
      return input.context.signal;
    },
    willRetry: async () => {
      if (seen === undefined)
        throw new LeaseholdError('config_invalid', 'Call ctx.willRetry() after next() has ended.');
      // Let the worker report the attempt now, because only the database's response says whether the job will be retried. The
      // report normally waits for the hooks to finish. But this hook is waiting for the report, so that would deadlock.
      isSealed = true;
      conclude(seen);
      return await input.willRetry();
    },
  };

  const enter = async (at: number): Promise<Ended> => {
    if (at === chain.length) {
      hasBegun = true;
      begin();
      return await decided;
    }
    let inner: Promise<Ended> | undefined;
    const next = (): Promise<AttemptEnd> => {
      const end = (inner ??= enter(at + 1)).then((ended) => toAttemptEnd((seen = ended)));
      end.catch(() => undefined); // Avoid an unhandled rejection if the hook doesn't await `next`.
      return end;
    };
    try {
      await chain[at]?.run?.(job, context, next);
      if (inner === undefined) throw missingNext('run');
      return await inner;
    } catch (thrown) {
      const own: Ended = { result: resultOfThrow(thrown, wallTime(clock)), thrown };
      const before = await (inner ??= Promise.resolve(own)); // Makes a later `next` call a no-op.
      if (before === own) {
        input.onError(thrown);
        return own;
      }
      if (thrown === before.thrown) return before;
      // If the attempt had already failed, the hook's error replaces the original error, unless:
      // - this worker declined the job, so that another deployment can run it
      // - the result is already final
      // - the original error came from a step
      // - the work is done, and only its result was refused
      const { result } = before;
      const isKept = result.kind === 'declined' || (result.kind === 'asked' && result.refused);
      if (isFailed(result) && !isKept && !isSealed && !before.step) return own;
      const advice = before.step && { advice: "To replace a step's error, use mapError." };
      log.warn('middleware_failed', { ...errorFields(thrown), ...advice });
      return before;
    }
  };
  const done = enter(0);
  void done.then((ended) => conclude(ended));
  void counting.then(({ result }) => hasBegun || input.onSkip(result));

  return {
    close: async (ended) => {
      const { result, thrown } = ended;
      // An attempt can fail without throwing, as with a timeout or an invalid payload. `next` still has to reject, so create an
      // error for it.
      const isOurs = isFailed(result) && thrown === undefined;
      decide(isOurs ? { result, thrown: toError(result.error) } : ended);
      return hasBegun ? await counting : ended;
    },
    seal: () => {
      isSealed = true;
      return seen && done;
    },
  };
}

function toAttemptEnd({ result, thrown }: Ended): AttemptEnd {
  if (result.kind === 'returned') return { outcome: 'returned', result: result.value };
  if (isFailed(result)) throw thrown;
  const isWaiting = ['suspended', 'snoozed', 'asked', 'paused'].includes(result.kind);
  return { outcome: isWaiting ? 'waiting' : 'stopped' };
}

function isFailed(result: HandlerResult): result is Extract<HandlerResult, { error: object }> {
  return 'error' in result && result !== CANCELLED;
}

function toError({ code, message }: Extract<HandlerResult, { kind: 'failed' }>['error']): Error {
  return Object.assign(new Error(message), { code });
}
