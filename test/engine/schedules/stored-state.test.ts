/** What each SQL function of the schedules changes, and what it leaves alone. */
import { uuidv7 } from 'uuidv7';
import { expect, test } from 'vitest';

import { callRow } from '../../../shared/database/call-sql.ts';
import { advanceClock } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { addJob, claimJob } from '../../support/sql/lease-core.ts';

const db = await useDatabase();

async function select(text: string, ...values: unknown[]): Promise<unknown[]> {
  return (
    await db.pool.query<unknown[]>({ text: `select ${text}`, values, rowMode: 'array' })
  ).rows.flat();
}

const put = (name: string, more = {}, nextIn = '-1 s') =>
  select(
    `leasehold.put_schedule($1, now() + $2::interval, 'ana')`,
    { name, cron: '* * * * *', time_zone: 'UTC', queue: 'q', type: 't', ...more },
    nextIn,
  );
const setPaused = (name: string, isPaused: boolean) =>
  select('leasehold.set_schedule_paused($1, $2)', name, isPaused);
const quarantine = () =>
  select(
    `leasehold.quarantine_schedule(name, decided_until, 'XX000', 'No.') from leasehold.schedules`,
  );
const readFailed = () => select('id from leasehold.quarantine order by id');
const readDue = () => select(`schedule ->> 'name' from leasehold.due_schedules(9)`);
/** Fires slots of the schedule `a`, and returns the number of new jobs. */
const fire = (...minutes: number[]) =>
  select(
    `leasehold.fire_schedule(name, decided_until, $1, now(), now()) from leasehold.schedules where name = 'a'`,
    JSON.stringify(minutes.map((minute) => ({ at: new Date(minute * 60_000), job_id: uuidv7() }))),
  );

test('overlap skip waits for a running job, but not for a dead or an unrelated one', async () => {
  await put('a', { overlap: 'skip' });
  await addJob(db.sql, { queue: 'q', delay_ms: 60_000 });
  await fire(1);
  const lease = await claimJob(db.sql, 'q');
  expect(await fire(2)).toEqual([0]);
  await callRow(db.sql, 'fail', {
    ...lease,
    error: { code: 'no', message: 'No.' },
    class: 'permanent',
  });
  expect(await fire(3)).toEqual([1]);
  expect(await fire(4)).toEqual([0]);
});

test('overlap skip gives a job only to the oldest of several slots', async () => {
  await put('a', { overlap: 'skip' });
  await fire(1, 2, 3);
  expect(await select('slot_at from leasehold.schedule_slots')).toEqual([new Date(60_000)]);
});

test('a schedule with the name of a deleted one waits for the latest job of that one', async () => {
  await put('a');
  await fire(1);
  await callRow(db.sql, 'complete', await claimJob(db.sql, 'q'));
  await fire(2);
  await select(`leasehold.delete_schedule('a', 'ana')`);
  await put('a', { overlap: 'skip' });
  expect(await fire(3)).toEqual([0]);
});

test('a slot that has its job does not stop the later slots', async () => {
  await put('a');
  await fire(1);
  expect(await fire(1, 2, 3)).toEqual([2]);
});

test('a slot whose dedup key is taken refers to that job, and earlier slots keep theirs', async () => {
  await put('a');
  await fire(1);
  await put('a', { dedup_key: 'k' });
  expect(await fire(2, 3)).toEqual([1]);
  const [first, second, third] = await select(
    'job_id from leasehold.schedule_slots order by slot_at',
  );
  expect(third).toBe(second);
  expect(first).not.toBe(second);
});

test('a tick that overlaps with a pause adds no job and records no failure', async () => {
  await put('a');
  await setPaused('a', true);
  expect([await fire(1), await quarantine(), await readDue()]).toEqual([[null], [null], []]);
});

test.each([
  ['firing', () => fire()],
  ['changing', () => put('a')],
  ['resuming', () => setPaused('a', false)],
  ['deleting', () => select(`leasehold.delete_schedule('a', 'ana')`)],
])('%s a schedule ends its failure, and leaves other schedules alone', async (_, act) => {
  for (const name of ['a', 'b']) await put(name);
  await quarantine();
  const readOther = () => select(`s::text from leasehold.schedules s where name = 'b'`);
  const before = await readOther();
  await act();
  expect([await readFailed(), await readOther()]).toEqual([['b'], before]);
});

test('a pause keeps the failure of a schedule, but needs no timer for its retry', async () => {
  await put('a');
  const retryAt = await quarantine();
  expect(await select('leasehold.next_wake()')).toEqual(retryAt);
  await setPaused('a', true);
  expect([await readFailed(), await select('leasehold.next_wake()')]).toEqual([['a'], [null]]);
});

test('the longest overdue schedule comes first, and a failed one hides no other', async () => {
  await put('a');
  await quarantine();
  await put('b');
  await put('c', {}, '-1 min');
  await put('d', {}, '1 min');
  expect(await readDue()).toEqual(['c', 'b']);
});

test('each pause counts from its first request, and is kept until the slots are decided', async () => {
  await put('a');
  for (const isPaused of [true, true, false, false, true, false]) {
    await setPaused('a', isPaused);
    await advanceClock(db.pool, '1 min');
  }
  const readSeconds = () =>
    select(`extract(epoch from (p ->> 'until')::timestamptz - (p ->> 'after')::timestamptz)::int
       from leasehold.due_schedules(9), jsonb_array_elements(schedule -> 'pauses') p`);
  expect(await readSeconds()).toEqual([120, 60]);
  await fire();
  expect(await readSeconds()).toEqual([]);
});

test('each earlier time zone is kept until its due slots are decided', async () => {
  for (const zone of ['UTC', 'Europe/Oslo', 'Europe/Oslo', 'Asia/Tokyo']) {
    await put('a', { time_zone: zone }, '30 s');
    await advanceClock(db.pool, '1 min');
  }
  const readZones = () =>
    select(`jsonb_array_elements(earlier_crons) ->> 'time_zone' from leasehold.schedules`);
  expect(await readZones()).toEqual(['UTC', 'Europe/Oslo']);
  await fire();
  expect(await readZones()).toEqual([]);
});

test('a new payload leaves the due slots, the pause and the options as they are', async () => {
  await put('a', { ordering_key: 'k', max_attempts: 2, missed: 'all', missed_limit: 3 });
  await setPaused('a', true);
  const read = () => select(`to_jsonb(s) - 'payload' - 'updated_at' from leasehold.schedules s`);
  const before = await read();
  await advanceClock(db.pool, '1 min');
  await put('a', { payload: 1 }, '1 min');
  expect(await read()).toEqual(before);
});
