import type { Timer } from '../../shared/lib/ports.ts';

/** Makes a whole timer from its `sleep`, so that a test controls pauses and time-outs in one place. */
export function timerOf({ sleep }: Pick<Timer, 'sleep'>): Timer {
  return {
    sleep,
    after: (milliseconds, fire) => {
      const cancelled = new AbortController();
      sleep(milliseconds, cancelled.signal).then(fire, () => undefined);
      return () => cancelled.abort();
    },
  };
}
