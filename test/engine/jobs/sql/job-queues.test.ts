import { uuidv7 } from 'uuidv7';
import { expect, test } from 'vitest';

import { callSql } from '../../../../shared/database/call-sql.ts';
import { enqueue } from '../../../../shared/jobs/enqueue.ts';
import { useDatabase } from '../../../support/fixture.ts';

const db = await useDatabase();

test('returns the queue of each job, and leaves out unknown ids', async () => {
  const [a, b, missing] = [uuidv7(), uuidv7(), uuidv7()];
  for (const [id, queue] of [
    [a, 'one'],
    [b, 'two'],
  ] as const) {
    await enqueue(db.sql, { job: { id, queue, type: 't', payload: null }, actor: 'test' });
  }
  const found = await callSql(db.sql, 'job_queues', { job_ids: [b, missing, a] });
  expect(Object.fromEntries(found.map((row) => [row.job_id, row.queue]))).toEqual({
    [a]: 'one',
    [b]: 'two',
  });
});
