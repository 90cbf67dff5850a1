import type { Job, Limit } from '../../../../functions/package/index.ts';
import { leasehold } from '../../../../functions/package/node.ts';
import type { Duration } from '../../../../shared/lib/time.ts';
import { advanceClock, NO_GRACE } from '../../../support/clock.ts';
import type { Fixture } from '../../../support/fixture.ts';
import { RecordingLog } from '../../../support/recording-log.ts';

/** Helpers for apps with limits on the fixture. */
export function withLimits(db: Fixture) {
  const { select } = db;
  const createApp = (list: Job[], limits: Limit[]) => {
    const log = new RecordingLog();
    const jobs = leasehold({ jobs: list, limits, database: db.pool, logger: log, ...NO_GRACE });
    /** Lets this time pass and runs what is due, so many times. */
    const pass = async (time: Duration, times = 1): Promise<void> => {
      for (let turn = 0; turn < times; turn += 1) {
        await advanceClock(db.pool, time);
        await jobs.runDue();
      }
    };
    return { jobs, log, pass };
  };
  const countClaims = async () =>
    (
      await select<number>(`select count(*)::int from leasehold.job_events where type = 'claimed'`)
    )[0];
  return { db, select, createApp, countClaims };
}
