import type pg from 'pg';

import { rollUpStats } from '../../../../shared/stats/roll-up.ts';
import { breaksInvariant } from '../../../support/audit.ts';
import type { TestDatabase } from '../../../support/database.ts';
import { waitForStableLog } from '../../../support/stable-log.ts';

/** Writes successful attempts of a job into the log. They ended `ago`, and the nth one ran for n ms. */
export async function addCompletions(
  client: pg.Pool | pg.PoolClient,
  jobId: string,
  count: number,
  ago = '0',
): Promise<void> {
  breaksInvariant('no_lost_reports', 'ends_once');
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

/** Writes even arrivals and ends under the id of one job, between `from` and `to` minutes ago. */
export async function addTraffic(
  pool: pg.Pool,
  jobId: string,
  traffic: {
    from: number;
    to: number;
    version: string;
    perMinute?: number;
    runMs?: number;
    end?: string;
  },
): Promise<void> {
  const { from, to, version, perMinute = 2, runMs = 100, end = 'completed' } = traffic;
  breaksInvariant('no_lost_reports', 'ends_once');
  await pool.query(
    `insert into leasehold.job_events (job_id, at, since, type, actor, next_state)
     select $1, at, case type when 'completed' then at - $5::int * interval '1 ms' end, type, 'web#1@' || $6,
       case type when 'completed' then 'succeeded' end
     from generate_series(0, $2::int - 1) n, lateral (select now() - ($3::int - n / $4::float8) * interval '1 min') t (at),
       unnest(array['created', $7]) type`,
    [jobId, Math.round((from - to) * perMinute), from, perMinute, runMs, version, end],
  );
}
