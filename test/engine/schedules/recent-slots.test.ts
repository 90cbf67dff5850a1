import { expect, test } from 'vitest';

import { callValue } from '../../../shared/database/call-sql.ts';
import { readClock } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';

const db = await useDatabase();

test("one call stores the next run by the database's clock, if the caller's is ahead", async () => {
  const now = Number(await readClock(db.pool));
  const inMinutes = (count: number) => new Date(now + count * 60_000);
  await callValue(db.sql, 'put_schedule', {
    schedule: { name: 's', cron: '* * * * *', time_zone: 'UTC', queue: 'q', type: 't' },
    recent_slots: [-1, 1, 2].map(inMinutes),
    next_slot_at: inMinutes(3).toISOString(),
    actor: 'test',
  });
  expect(await db.select('select next_slot_at from leasehold.schedules')).toEqual([inMinutes(1)]);
});
