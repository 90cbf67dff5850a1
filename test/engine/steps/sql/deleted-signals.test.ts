/** A signal in the app's transaction locks nothing, so its job may be deleted before that transaction commits. */
import { expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import type { Sql } from '../../../../shared/lib/ports.ts';
import { advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import type { Lease } from '../../../support/sql/lease-core.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';

const db = await useDatabase();
const scene = withQueue(db);

function signal(sql: Sql, { job_id }: Lease) {
  return sql.query(`select leasehold.signal($1, 'go', '"secret"')`, [job_id]);
}

function deleteJob(sql: Sql, { job_id }: Lease) {
  return callValue(sql, 'delete_jobs', { job_ids: [job_id], actor: 'tom', reason: 'erasure' });
}

async function retain(sql: Sql) {
  await advanceClock(db.pool, '8 days');
  await sql.query('select leasehold.retain(100, 24)', []);
}

/** The tables that still have a row of the job, after the wake-up that follows a commit. */
async function leftOf({ job_id }: Lease) {
  await scene.wakes();
  const tables = ['jobs', 'signals', 'job_events', 'jobs_to_wake', 'jobs_to_cancel'];
  const found = tables.map(
    (table) =>
      `select '${table}' from leasehold.${table} where ${table === 'jobs' ? 'id' : 'job_id'} = $1`,
  );
  return await scene.value(`array(${found.join(' union ')})`, job_id);
}

const complete = (job: Lease) => callRow(db.sql, 'complete', job);
const CASES = [
  ['a dead job is deleted', (job: Lease) => scene.kill(job), deleteJob],
  ['a finished job is deleted', complete, deleteJob],
  ['retention deletes a job', complete, retain],
] as const;

// Each call inside these transactions would hang if it had to wait for the other session.
test.for(CASES)('a signal that commits after %s is erased', async ([, end, remove]) => {
  const job = await scene.start();
  await scene.inTransaction(async (sql) => {
    await signal(sql, job);
    await callRow(db.sql, 'heartbeat', { ...job, step: 1 });
    await end(job);
    await remove(db.sql, job);
  });
  expect(await leftOf(job)).toEqual([]);
});

test.for(CASES)('a signal that commits while %s is erased', async ([, end, remove]) => {
  const job = await scene.start();
  await scene.inTransaction(async (deleter) => {
    await scene.inTransaction(async (sql) => {
      await signal(sql, job);
      await end(job);
      await remove(deleter, job);
    });
    await scene.wakes(); // still sees the job
  });
  expect(await leftOf(job)).toEqual([]);
});

test('a cancel that commits after its job was deleted leaves no entry behind', async () => {
  const job = await scene.start();
  await scene.inTransaction(async (sql) => {
    await callValue(sql, 'cancel_at_commit', { job_id: job.job_id, actor: 'tom' });
    await complete(job);
    await deleteJob(db.sql, job);
  });
  await callRow(db.sql, 'continue_cancel', {});
  expect(await leftOf(job)).toEqual([]);
});
