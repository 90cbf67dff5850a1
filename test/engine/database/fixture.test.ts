import { expect, test } from 'vitest';

import { advanceAllClocks, JITTER, readClock, setRandom } from '../../support/clock.ts';
import { START_MS } from '../../support/conditions.ts';
import { useDatabase } from '../../support/fixture.ts';
import { addJob } from '../../support/sql/lease-core.ts';

const HOUR_MS = 3_600_000;

const db = await useDatabase();
await db.pool.query('create table notes (id int)');

test.each([1, 2])('a test sees nothing of what its neighbour did (%i)', async () => {
  for (const table of ['leasehold.jobs', 'leasehold.job_events', 'leasehold.queues', 'notes'])
    expect(await db.select(`table ${table}`)).toEqual([]);
  expect(await db.select('select environment from leasehold.installation')).toEqual([null]);
  expect(await db.select('select random()')).toEqual([JITTER]);
  for (const now of [Date.now(), await readClock(db.pool)])
    expect(Math.abs(now - START_MS)).toBeLessThan(HOUR_MS);

  await db.pool.query(
    `insert into notes values (1); update leasehold.installation set environment = 'test'`,
  );
  await setRandom(db.pool, 0);
  await advanceAllClocks(db.pool, '3 days');
  db.waitUntil(db.pool.query('select pg_sleep(0.05)').then(() => addJob(db.sql)));
});
