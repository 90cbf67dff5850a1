/**
 * The `run` hooks of middleware around one attempt.
 *
 * They cannot simply wrap the handler: when a job waits, or ignores its signal, the handler's promise never ends. So `next`
 * starts the handler, but waits for the attempt's `Ending`. The caller passes that to `close`, and reports what comes back.
 */
import type { AttemptEnd, HandlerJob, Middleware, MiddlewareContext } from '../jobs/context.ts';
import { missingNext } from '../jobs/middleware.ts';
import { errorFields } from '../lib/errors.ts';
import type { Clock } from '../lib/ports.ts';
import { CANCELLED, thrownEnding } from './ending.ts';
import type { Ending } from './ending.ts';

/** An ending, and the error behind it if code has thrown one. */
export interface Ended {
  readonly ending: Ending;
  readonly thrown?: unknown;
}

interface HooksInput {
  readonly job: HandlerJob<unknown>;
  readonly context: MiddlewareContext;
  readonly clock: Clock;
  /** A batch has jobs of many tenants, so its handler must not run in the asynchronous context of one job's hooks. */
  readonly isBatch: boolean;
  /** Starts the handler. */
  readonly begin: () => void;
  /** Called instead of `begin`, if a hook has thrown or has not called `next`. */
  readonly onSkip: (ending: Ending) => void;
  /** Gets each error of a hook that changes a success, or keeps the handler from running. */
  readonly onError: (thrown: unknown) => void;
}

/** Tells the hooks how the attempt has ended, and returns the ending that counts when they are done. Never rejects. */
export type CloseHooks = (ended: Ended) => Promise<Ended>;

/** Calls the hooks, outermost first. */
export function openHooks(chain: readonly Middleware[], input: HooksInput): CloseHooks {
  const { job, context, clock } = input;
  let decide: (ended: Ended) => void;
  const decided = new Promise<Ended>((resolve) => (decide = resolve));
  let { begin } = input;
  // A continuation runs in the context in which it was registered.
  if (input.isBatch) void new Promise<void>((resolve) => (begin = resolve)).then(input.begin);
  let hasBegun = false;

  const enter = async (at: number): Promise<Ended> => {
    if (at === chain.length) {
      hasBegun = true;
      begin();
      return await decided;
    }
    let inner: Promise<Ended> | undefined;
    const next = (): Promise<AttemptEnd> => {
      const end = (inner ??= enter(at + 1)).then(toAttemptEnd);
      end.catch(() => undefined); // A hook may not await it, and an unhandled rejection would end the process.
      return end;
    };
    try {
      await chain[at]?.run?.(job, context, next);
      if (inner === undefined) throw missingNext('run');
      return await inner;
    } catch (thrown) {
      const own = { ending: thrownEnding(thrown, clock.now()), thrown };
      const before = await (inner ??= Promise.resolve(own)); // A late `next` now starts nothing.
      if (before === own || before.ending.kind === 'returned') {
        input.onError(thrown);
        return own;
      }
      if (isFailed(before.ending)) return thrown === before.thrown ? before : own;
      // The job waits or belongs to someone else, and the database may know that already.
      context.log.warn('middleware_failed', errorFields(thrown));
      return before;
    }
  };
  const done = enter(0);
  void done.then(({ ending }) => hasBegun || input.onSkip(ending));

  return async (ended) => {
    const { ending, thrown } = ended;
    // A time limit or an invalid payload fails the attempt without an error.
    const isOurs = isFailed(ending) && thrown === undefined;
    decide(isOurs ? { ending, thrown: toError(ending.error) } : ended);
    return hasBegun ? await done : ended;
  };
}

function toAttemptEnd({ ending, thrown }: Ended): AttemptEnd {
  if (ending.kind === 'returned') return { outcome: 'returned', result: ending.value };
  if (isFailed(ending)) throw thrown;
  const isWaiting = ['suspended', 'snoozed', 'asked', 'paused'].includes(ending.kind);
  return { outcome: isWaiting ? 'waiting' : 'stopped' };
}

function isFailed(ending: Ending): ending is Extract<Ending, { kind: 'failed' }> {
  return ending.kind === 'failed' && ending !== CANCELLED;
}

function toError({ code, message }: Extract<Ending, { kind: 'failed' }>['error']): Error {
  return Object.assign(new Error(message), { code });
}
