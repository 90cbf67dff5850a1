/** A search for a message among more failures than one call reads. */
import { expect, test } from 'vitest';

import { callRow } from '../../../shared/database/call-sql.ts';
import { useApp } from '../../support/app.ts';
import { withCli } from '../../support/with-cli.ts';
import { addJob, claimJob } from '../../support/sql/lease-core.ts';
import { advanceClock } from '../../support/clock.ts';

const cli = await withCli(await useApp({ clock: 'shared' }));
const { api } = cli.client;
const { sql, pool } = cli.app.database;

/** Adds a job that fails with this error. It is dead, or else waits an hour for its retry. */
async function failJob(queue: string, error: unknown, failureClass = 'permanent'): Promise<string> {
  const id = await addJob(sql, { queue });
  const report = { error, class: failureClass, retry_after_ms: 3_600_000 };
  await callRow(sql, 'fail', { ...(await claimJob(sql, queue)), ...report });
  return id;
}

test('behind 5,000 other failures, a search for a message continues by cursor', async () => {
  const id = await failJob('deep', 'A needle');
  // Ids are in order only from one millisecond to the next.
  await advanceClock(pool, 1);
  await pool.query(
    `with added as (
       insert into leasehold.jobs (id, run_at, created_at, max_attempts, home_lane, queue, type, created_by, payload)
       select leasehold.new_job_id(), now(), now(), 1, 3, 'deep', 't', 'test', '0' from generate_series(1, 5100) returning id
     )
     insert into leasehold.job_state (job_id, max_attempts, home_lane, run_at, lane, queue, stop_reason, stopped_at, error)
     select id, 1, 3, now(), 8, 'deep', 'permanent_failure', now(), '{"message": "Hay"}' from added`,
  );
  expect((await api.listJobs({ search: 'needle' })).jobs).toEqual([]);
  expect((await cli.run(['list', 'needle', '--all'])).out).toContain(id);
});
