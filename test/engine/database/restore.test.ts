/** What keeps the logs right after a restore. restore.slow.test.ts moves a real database. */
import { expect, test } from 'vitest';

import { readRoutines } from '../../../functions/platforms/node/migrations/routines.ts';
import { useDatabase } from '../../support/fixture.ts';

const db = await useDatabase();

test('the outbox feed rejects a cursor from the future, instead of skipping events', async () => {
  await expect(
    db.select(`select from leasehold.events_since('999999999999_1', 50)`),
  ).rejects.toMatchObject({
    code: 'LH001',
    message: expect.stringContaining('cursor: comes from another database') as string,
  });
});

test('no routine stores or compares the transaction ids of the server itself', () => {
  const raw = /(?<!perform )pg_current_xact_id\(\)|pg_current_snapshot\(\)/;
  const stored = /xact_id\b(?!\()|in_flight_xids|next_xid|xid8|pg_snapshot_x/;
  const names = [...readRoutines()]
    .filter(([, text]) => raw.test(text) && stored.test(text))
    .map(([name]) => name);
  // The first two ask about the server's own counter on purpose.
  expect(names.toSorted()).toEqual(['generation_of_log', 'is_copy', 'log_xact_id']);
});
