import type pg from 'pg';

import { rollUpStats } from '../../../../shared/stats/roll-up.ts';
import type { TestDatabase } from '../../../support/database.ts';
import { waitForStableLog } from '../../../support/stable-log.ts';

/** Writes successful attempts of a job into the log. They ended `ago`, and the nth one ran for n ms. */
export async function addCompletions(
  client: pg.Pool | pg.PoolClient,
  jobId: string,
  count: number,
  ago = '0',
): Promise<void> {
  await client.query(
    `insert into leasehold.job_events (job_id, at, since, type, actor, next_state)
     select $1, now() - $3::interval, now() - $3::interval - n * interval '1 ms', 'completed', 'test', 'succeeded'
     from generate_series(1, $2::int) n`,
    [jobId, count, ago],
  );
}

/** Rolls up every committed event. */
export async function rollUpAll({ sql }: TestDatabase): Promise<void> {
  await waitForStableLog(sql);
  await rollUpStats(sql, { calls: 100 });
}
