/**
 * The `run` hooks of middleware around one attempt.
 *
 * They cannot simply wrap the handler: when a job waits, or ignores its signal, the handler's promise never ends. So `next`
 * starts the handler, but waits for the attempt's `HandlerResult`. The caller passes that to `close`, and reports what comes back.
 *
 * A hook can keep the handler from running, and replace the error of a failure outside of steps. It cannot change any other result.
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
import type { JobLog } from '../output/writer.ts';

/** A result, and the error behind it if code has thrown one. */
export interface Ended {
  readonly result: HandlerResult;
  readonly thrown?: unknown;
  /** The step whose error this is. A step's error is already stored with its class and its backoff, so it is too late to replace it. */
  readonly step?: string | null | undefined;
}

interface HooksInput {
  readonly job: HandlerJob<unknown>;
  /** The handler's context. Middleware gets only some of its fields, and no steps. */
  readonly context: JobContext;
  /** Writes in each attempt, because middleware is not replayed. */
  readonly log: JobLog;
  readonly clock: Clock;
  /** A batch has jobs of many tenants, so its handler must not run in the asynchronous context of one job's hooks. */
  readonly isBatch: boolean;
  /** Starts the handler. */
  readonly begin: () => void;
  /** Called instead of `begin`, if a hook has thrown or has not called `next`. */
  readonly onSkip: (result: HandlerResult) => void;
  /** Called with each error of a hook that keeps the handler from running. */
  readonly onError: (thrown: unknown) => void;
  /** Resolves after the report: whether the job will run again. */
  readonly willRetry: () => Promise<boolean>;
}

/** No method rejects. */
export interface OpenHooks {
  /** Resolves `next` with the handler's result. Returns the final result, once the hooks are done or one awaits `willRetry`. */
  close(ended: Ended): Promise<Ended>;
  /** From now on, no hook can change the result. If a `next` has resolved, it returns a promise for the end of the hooks. */
  seal(): Promise<unknown> | undefined;
}

/** Calls the hooks, outermost first. */
export function openHooks(chain: readonly Middleware[], input: HooksInput): OpenHooks {
  const { job, clock, log } = input;
  let decide: (ended: Ended) => void;
  const decided = new Promise<Ended>((resolve) => (decide = resolve));
  let { begin } = input;
  // A `then` callback runs in the asynchronous context in which it was registered, which here is outside of all hooks.
  if (input.isBatch) void new Promise<void>((resolve) => (begin = resolve)).then(input.begin);
  let hasBegun = false;
  /** What the latest `next` has given to its hook. */
  let seen: Ended | undefined;
  let isSealed = false;
  let conclude: (ended: Ended) => void;
  const counting = new Promise<Ended>((resolve) => (conclude = resolve));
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
      // The answer comes with the response to the report. If the report still waited for this hook, the two would deadlock.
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
      end.catch(() => undefined); // A hook may not await it, and an unhandled rejection would end the process.
      return end;
    };
    try {
      await chain[at]?.run?.(job, context, next);
      if (inner === undefined) throw missingNext('run');
      return await inner;
    } catch (thrown) {
      const own: Ended = { result: resultOfThrow(thrown, clock.now()), thrown };
      const before = await (inner ??= Promise.resolve(own)); // A late `next` now starts nothing.
      if (before === own) {
        input.onError(thrown);
        return own;
      }
      if (thrown === before.thrown) return before;
      // A hook may replace the error of a failure. That excludes a declined job, which another deployment may still run.
      if (isFailed(before.result) && before.result.kind !== 'declined' && !isSealed && !before.step)
        return own;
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
      // A timeout or an invalid payload fails the attempt although nothing was thrown, but `next` needs an error to reject
      // with.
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
