import { uuidv7 } from 'uuidv7';
import { expect, test } from 'vitest';

import { enqueue } from '../../../../shared/jobs/enqueue.ts';
import { advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { claimJobs, tryClaim } from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

async function add(queue: string): Promise<void> {
  const job = { id: uuidv7(), queue, type: 't', payload: null };
  await enqueue(db.sql, { job, actor: 'test' });
}

test('S3.6 a claim id with a lease in one queue gets no job from another queue', async () => {
  const ask = { owner: 'w', claim_id: uuidv7() };
  await add('first');
  await add('second');
  const taken = await tryClaim(db.sql, { ...ask, queue: 'first' });
  expect(taken).toBeDefined();
  expect(await claimJobs(db.sql, { ...ask, queue: 'second', limit: 5 })).toEqual([]);
  // This does not affect another owner.
  expect(await tryClaim(db.sql, { ...ask, queue: 'second', owner: 'x' })).toBeDefined();
});

test('when its lease has expired, the claim id can be used for any queue', async () => {
  const ask = { owner: 'w', claim_id: uuidv7() };
  await add('third');
  await add('fourth');
  await tryClaim(db.sql, { ...ask, queue: 'third' });
  await advanceClock(db.pool, '31 s');
  expect(await tryClaim(db.sql, { ...ask, queue: 'fourth' })).toBeDefined();
});
