import { beforeEach } from 'vitest';

import type { Job, Limit } from '../../../../functions/package/index.ts';
import { leasehold } from '../../../../functions/package/node.ts';
import type { Duration } from '../../../../shared/lib/time.ts';
import { advanceClock, NO_GRACE } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { RecordingLog } from '../../../support/recording-log.ts';

/** Apps with limits on a database whose clock only the test moves. Each test begins with no jobs and full buckets. */
export async function createLab() {
  const db = await useDatabase();
  beforeEach(async () => {
    await db.pool.query(`
      delete from leasehold.job_state; select leasehold.remove_jobs(array(select id from leasehold.jobs));
      delete from leasehold.limits; delete from leasehold.limit_keys; delete from leasehold.limit_flows;
      delete from leasehold.limit_checks; delete from leasehold.code_versions; delete from leasehold.queues`);
  });
  const select = async <Value>(text: string, ...values: unknown[]): Promise<Value[]> =>
    (await db.pool.query<[Value]>({ text, values, rowMode: 'array' })).rows.map(([value]) => value);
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
