import { uuidv7 } from 'uuidv7';
import { afterAll, expect, test } from 'vitest';
import { addJob } from '../../support/sql/lease-core.ts';
import { createTestDatabase } from '../../support/database.ts';
import { checkDatabases } from './support/check-databases.ts';

const home = { ...(await createTestDatabase({ clock: 'running' })), name: 'home' };
const second = { ...(await createTestDatabase({ clock: 'running' })), name: 'second' };
afterAll(() => Promise.all([home.drop(), second.drop()]));

test('the checker finds a lost job, a doubled job, a split queue and a fault in one database', async () => {
  const id = await addJob(second.sql, { queue: 'emails' });
  expect((await checkDatabases([home, second], { accepted: [id] })).faults).toEqual([]);
  expect((await checkDatabases([home, second], { drained: true })).faults).toEqual([
    expect.stringContaining('second: nothing_left_behind'),
  ]);

  const lost = uuidv7();
  await addJob(home.sql, { id, queue: 'emails' });
  expect((await checkDatabases([home, second], { accepted: [id, lost] })).faults).toEqual([
    `job ${id} is in home and in second`,
    'queue emails is in home and in second',
    `job ${lost} was accepted, but is in no database`,
  ]);
});
