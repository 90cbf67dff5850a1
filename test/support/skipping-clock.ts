import type { Clock, Timer } from '../../shared/lib/ports.ts';
import { webTimer } from '../../shared/lib/web-ports.ts';

/** A clock that runs in real time, so that code with real I/O works as usual, and that a test can move forward. */
export class SkippingClock implements Clock {
  #offsetMs = Date.now() - performance.now();
  readonly #rearms = new Set<() => void>();

  now(): number {
    return performance.now() + this.#offsetMs;
  }

  readonly timer: Timer = {
    ...webTimer,
    after: (milliseconds, fire) => {
      const dueAt = this.now() + milliseconds;
      let timeout: NodeJS.Timeout | undefined;
      const cancel = (): void => {
        clearTimeout(timeout);
        this.#rearms.delete(arm);
      };
      const arm = (): void => {
        clearTimeout(timeout);
        timeout = setTimeout(() => (cancel(), fire()), Math.max(0, Math.ceil(dueAt - this.now())));
      };
      this.#rearms.add(arm);
      arm();
      return cancel;
    },
    sleep: (milliseconds, signal) =>
      new Promise((resolve, reject) => {
        signal?.throwIfAborted();
        const onAbort = (): void => (cancel(), reject(signal?.reason as Error));
        const cancel = this.timer.after(milliseconds, () => {
          signal?.removeEventListener('abort', onAbort);
          resolve();
        });
        signal?.addEventListener('abort', onAbort);
      }),
  };

  /** Moves the clock forward. The timers that are then due fire in the next turn of the event loop. */
  skip(milliseconds: number): void {
    this.#offsetMs += milliseconds;
    for (const rearm of this.#rearms) rearm();
  }
}
