/** Which limits a claim obeys together. */
import { uuidv7 } from 'uuidv7';
import { expect, test } from 'vitest';

import { callSql } from '../../../../shared/database/call-sql.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { addJob } from '../../../support/sql/lease-core.ts';

const db = await useDatabase();
const claim = (args = {}) =>
  callSql(db.sql, 'claim_as_app', {
    queue: 'emails',
    owner: 'a',
    claim_id: uuidv7(),
    limit: 5,
    ...args,
  });

test('the concurrency of a queue holds while its rate has room', async () => {
  for (let count = 0; count < 3; count += 1) await addJob(db.sql);
  await db.pool.query(
    'update leasehold.queues set concurrency = 2, rate_limit_units = 9, rate_limit_per_ms = 1000',
  );
  expect(await claim()).toHaveLength(2);
});

test('each start counts towards the rate of its own queue', async () => {
  for (const queue of ['other', 'other', 'other', 'emails']) await addJob(db.sql, { queue });
  await db.pool.query('update leasehold.queues set rate_limit_units = 2, rate_limit_per_ms = 1000');
  expect(await claim({ queue: 'other' })).toHaveLength(2);
  expect(await claim({ queue: 'other' })).toEqual([]);
  expect(await claim()).toHaveLength(1);
});

test('a claim takes only as many jobs as fit into the time that its caller has left', async () => {
  for (let count = 0; count < 3; count += 1) await addJob(db.sql);
  expect(await claim({ lease_at_most: 5, seconds_per_job: 2 })).toMatchObject([
    { lease_seconds: 5 },
    { lease_seconds: 5 },
  ]);
});
