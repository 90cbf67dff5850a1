import { BODY_TIMEOUT_MS } from '../../../shared/lib/limits.ts';
import type { Clock, Timer } from '../../../shared/lib/ports.ts';
import { webClock, webTimer } from '../../../shared/lib/web-ports.ts';
import { timerOf } from '../../support/timer-of.ts';

export interface Pause {
  readonly milliseconds: number;
  /** Ends the pause, as if its time had passed. */
  end(): void;
}

/** Pauses last until the test ends them, and no other time passes. Only the time limit of a request body is real. */
export interface SteppedTime {
  readonly clock: Clock;
  readonly timer: Timer;
  /** The next pause, or one that has begun and was not returned yet. */
  nextPause(): Promise<Pause>;
}

export function createSteppedTime(): SteppedTime {
  let now = webClock.now();
  const begun: Pause[] = [];
  const waiting: ((pause: Pause) => void)[] = [];
  const begin = (pause: Pause): void => {
    const next = waiting.shift();
    if (next === undefined) begun.push(pause);
    else next(pause);
  };
  return {
    clock: { now: () => now },
    timer: timerOf({
      sleep: (milliseconds, signal) => {
        if (milliseconds >= BODY_TIMEOUT_MS) return webTimer.sleep(milliseconds, signal);
        return new Promise((resolve, reject) => {
          if (signal?.aborted === true) return reject(new Error('aborted'));
          signal?.addEventListener('abort', () => reject(new Error('aborted')), { once: true });
          begin({
            milliseconds,
            end: () => {
              now += milliseconds;
              resolve();
            },
          });
          return undefined;
        });
      },
    }),
    nextPause: () => {
      const next = begun.shift();
      return next === undefined
        ? new Promise((resolve) => waiting.push(resolve))
        : Promise.resolve(next);
    },
  };
}
