import { expect, test } from 'vitest';

import { callSql, callValue } from '../../../../shared/database/call-sql.ts';
import { addJob } from '../../../support/sql/lease-core.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';
import { useDatabase } from '../../../support/fixture.ts';

const db = await useDatabase();
const scene = withQueue(db);

test('a cancelled job that waits locks its key before its row', async () => {
  const job = await scene.start({ ordering_key: 'k' });
  await callValue(db.sql, 'cancel', { job_id: job.job_id, actor: 'tom' });
  const answer = await scene.overlap(
    (sql) => addJob(sql, { queue: scene.queue, ordering_key: 'k' }),
    (sql) => scene.waitFor(job, { sql }),
    (sql) => scene.signal(job, { sql }),
  );
  expect(answer.outcome).toBe('cancelled');
});

test('a retry of a parent and its child does not deadlock with cancelling that child', async () => {
  const [parent, child] = await scene.family();
  await scene.kill(parent);
  await scene.kill(child);
  const outcomes = await scene.overlap(
    // The first half of cancelling: it has the row of the child, and needs the parent's record of it next.
    (sql) =>
      sql.query('select from leasehold.job_state where job_id = $1 for update', [child.job_id]),
    (sql) =>
      sql.query(`select outcome from leasehold.retry($1, 'r', 'maria', null, 'parts')`, [
        JSON.stringify([parent.job_id, child.job_id]),
      ]),
    (sql) => callSql(sql, 'cancel_dead', { job_ids: [child.job_id], reason: 'r', actor: 'tom' }),
  );
  expect(outcomes).toEqual([{ outcome: 'retried' }, { outcome: 'not_dead' }]);
});
