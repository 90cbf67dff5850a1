/**
 * On the free plan, five jobs share 50 subrequests. Their reports, checkpoints and heartbeats are retried for as long as the
 * lease lasts, which would use those up in the first seconds of an outage. When the database is back, nothing could be
 * reported, and finished jobs would run again. So after a failure, all those statements of a task share one attempt per pause.
 */
import type { CircuitBreaker, Sql, WaitPorts } from '../../../shared/lib/ports.ts';

/** These make six attempts in a lease of 30 seconds, of the ten subrequests that a job has. */
const FIRST_PAUSES_MS = [500, 3000];
const LATER_PAUSE_MS = 8000;
/** A waiting statement looks this often whether another one has got through. */
const RECHECK_MS = 250;

/** Returns the database for one task. A claim does not wait, because its job would then have too little time. */
export function withBreaker(sql: Sql, { clock, timer }: Pick<WaitPorts, 'clock' | 'timer'>): Sql {
  let pauses = 0;
  let pausedUntil = 0;
  const pause = (): void => {
    pausedUntil = clock.now() + (FIRST_PAUSES_MS[pauses] ?? LATER_PAUSE_MS);
    pauses += 1;
  };
  const getWaitMs = (): number => Math.min(RECHECK_MS, pausedUntil - clock.now());
  const breaker: CircuitBreaker = {
    admit: async (signal) => {
      while (getWaitMs() > 0) await timer.sleep(getWaitMs(), signal);
      if (pauses > 0) pause();
    },
    record: (isDatabaseUp) => {
      if (isDatabaseUp) pauses = pausedUntil = 0;
      else if (pauses === 0) pause();
    },
  };
  return {
    ...sql,
    query: (text, values, options) =>
      sql.query(text, values, options?.isUnderLease ? { ...options, breaker } : options),
  };
}
