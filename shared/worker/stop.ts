/**
 * The one record of why a handler has to stop, and of what came of that. The reason is kept in the handler's abort signal, so the
 * worker and the handler can't disagree about it. An attempt that ends by itself leaves all of this unset.
 */
import { JobStopped } from '../jobs/errors.ts';
import type { StopReason } from '../jobs/errors.ts';
import type { HandlerResult } from '../leases/handler-result.ts';

export class Stop {
  /**
   * Which code could have reacted to an abort. This tells us whether a handler that returned may have stopped early.
   * - `nobody`: nothing has used the signal, so the handler did all of its work.
   * - `steps`: the handler never read the signal, but it uses steps, which stop on an abort.
   * - `handler`: the handler has read the signal.
   */
  listener: 'nobody' | 'steps' | 'handler' = 'nobody';
  /** Set if the handler ignored its signal. Resolves when the handler finishes. */
  stillRunning: Promise<unknown> | undefined;
  /** Set if the attempt failed because of the stop. `onError` receives it in place of whatever the handler throws later. */
  error: Error | undefined;
  #controller: AbortController | undefined;
  /** Only set during `race`. */
  #interrupt: ((reason: StopReason) => void) | undefined;

  /** Why the signal has fired, or undefined if it hasn't. The first reason stays. */
  get why(): JobStopped['why'] | undefined {
    return (this.#controller?.signal.reason as JobStopped | undefined)?.why;
  }

  /** The signal for our own use, which doesn't mark it as read by the handler. */
  get signal(): AbortSignal {
    return (this.#controller ??= new AbortController()).signal;
  }

  /** Returns the signal and marks it as read by the handler. `ctx.fetch` uses this too. */
  read(): AbortSignal {
    this.listener = 'handler';
    return this.signal;
  }

  noteSteps(): void {
    if (this.listener === 'nobody') this.listener = 'steps';
  }

  /** Resolves with the handler's result, or with the reason of a `request` that comes first. */
  race(running: Promise<HandlerResult>): Promise<HandlerResult | StopReason> {
    return new Promise((resolve) => {
      const end = (first: HandlerResult | StopReason): void => {
        this.#interrupt = undefined;
        resolve(first);
      };
      this.#interrupt = end;
      void running.then(end);
    });
  }

  /** Asks the attempt to stop its handler. Returns false if the attempt isn't waiting for its handler any more. */
  request(reason: StopReason): boolean {
    const interrupt = this.#interrupt;
    interrupt?.(reason);
    return interrupt !== undefined;
  }

  fire(why: JobStopped['why']): void {
    (this.#controller ??= new AbortController()).abort(new JobStopped(why));
  }

  throwIfFired(): void {
    this.#controller?.signal.throwIfAborted();
  }
}
