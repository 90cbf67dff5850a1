/** leasehold.end_lease writes the history, and leasehold.job_end reads how a job ended. */
import { expect, test } from 'vitest';

import { callRow, callSql, callValue } from '../../../../shared/database/call-sql.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { addJob, claimJob, eventTypes } from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

test('a job has one row per transition, and one state row until it has ended for good', async () => {
  const lanes = async () =>
    (await db.pool.query<object>('select lane from leasehold.job_state')).rows;
  const jobId = await addJob(db.sql);
  const error = { code: 'declined', message: 'secret error' };
  await callRow(db.sql, 'fail', { ...(await claimJob(db.sql)), error, class: 'permanent' });
  expect(await lanes()).toEqual([{ lane: 8 }]);
  await callSql(db.sql, 'retry', { job_ids: [jobId], reason: 'fixed', actor: 'maria' });
  await callRow(db.sql, 'complete', { ...(await claimJob(db.sql)), result: 'secret result' });
  expect(await lanes()).toEqual([]);

  expect(await eventTypes(db.pool, jobId)).toEqual(
    'created claimed failed dead retried claimed completed'.split(' '),
  );
  expect(await callValue(db.sql, 'get_job', { job_id: jobId })).toMatchObject({
    result: 'secret result',
    attempts: [{ outcome: 'failed', next_state: 'dead', error }, { outcome: 'succeeded' }],
  });
  // Readers of the event log may not have the right to see errors and results.
  const log = await db.pool.query('select leasehold.job_history($1, null, 100)', [jobId]);
  expect(JSON.stringify(log.rows)).not.toContain('secret');
});
