/** What a report does to the attempts and times of an event, and of its shard. */
import { expect, test } from 'vitest';

import { callRow, callSql } from '../../../../shared/database/call-sql.ts';
import { advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { append, makeHoldsDue, pendingCount } from '../support/outbox.ts';
import { acknowledge, allPublished, claimed } from '../support/shard-calls.ts';

const db = await useDatabase();

/** Claims, and reports the first event, by default as failed. An event has two attempts. */
async function report(more = {}) {
  const { lease, events } = await claimed(db.sql);
  const error = { code: 'no', message: 'No.' };
  const results = [
    { id: events[0]?.id, attempt: events[0]?.attempt, outcome: 'failed', error, ...more },
  ];
  return await callRow(db.sql, 'acknowledge_events', { ...lease, results, max_attempts: 2 });
}

async function appendAndReport(aggregateId: string, more = {}): Promise<string> {
  const { eventId } = await append(db.sql, { aggregateId });
  await report(more);
  return eventId;
}

const decide = (action: 'skip_events' | 'replay_events', ...ids: string[]) =>
  callSql(db.sql, action, { event_ids: ids, reason: 'r', actor: 'ana' });

async function dueIn(): Promise<unknown> {
  const { rows } = await db.pool.query<{ seconds: unknown }>(
    'select extract(epoch from leasehold.outbox_next_due() - now())::int as seconds',
  );
  return rows[0]?.seconds;
}

test('the relay is next due at the earliest retry, and a receiver can ask for a day at most', async () => {
  await appendAndReport('a', { outcome: 'rejected' });
  expect(await dueIn()).toBeNull();
  await appendAndReport('b', { retry_after_ms: 1e9 });
  expect(await dueIn()).toBe(86_400);
  await appendAndReport('c', { retry_after_ms: 5000 });
  expect(await dueIn()).toBe(5);
});

test('a failure is only held against an event if another was published since its previous failure', async () => {
  const reportLater = async (more = {}) => {
    await makeHoldsDue(db.pool);
    return await report(more);
  };
  const publishOther = async (): Promise<void> => {
    await append(db.sql, { aggregateId: 'other' });
    const batch = await claimed(db.sql);
    await acknowledge(db.sql, batch, allPublished(batch));
  };
  await publishOther();
  await advanceClock(db.pool, '1 s');
  await appendAndReport('a');
  await decide('skip_events', await appendAndReport('skipped', { outcome: 'rejected' }));
  expect(await reportLater()).toMatchObject({ failed: 1 });
  await publishOther();
  expect(await reportLater()).toMatchObject({ failed: 1 });
  // The receiver is down again, and the event that got through earlier doesn't make these failures count.
  for (let tries = 0; tries < 3; tries += 1)
    expect(await reportLater()).toMatchObject({ failed: 1 });
  await publishOther();
  expect(await reportLater({ retry_after_ms: 1000 })).toMatchObject({ failed: 1 });
  await publishOther();
  expect(await reportLater()).toMatchObject({ failed: 0, quarantined: 1 });
});

test('the next event of an aggregate has all its attempts', async () => {
  await appendAndReport('a');
  await append(db.sql, { aggregateId: 'a' });
  await makeHoldsDue(db.pool);
  await report({ outcome: 'published' });
  expect(await report()).toMatchObject({ failed: 1, quarantined: 0 });
});

test.each([
  ['skip_events', 2],
  ['replay_events', 3],
] as const)('%s touches only the chosen events that are quarantined', async (action, pending) => {
  const retrying = await appendAndReport('a', { retry_after_ms: 60_000 });
  await appendAndReport('b', { outcome: 'rejected' });
  const chosen = await appendAndReport('c', { outcome: 'rejected' });
  const readOthers = async () =>
    (
      await db.pool.query<object>(
        `select * from leasehold.outbox_holds where aggregate_id <> 'c' order by position`,
      )
    ).rows;
  const before = await readOthers();
  expect(await decide(action, retrying, chosen, chosen)).toHaveLength(2);
  expect([await readOthers(), await pendingCount(db.pool)]).toEqual([before, pending]);
});

test('the last report ends the lease of a shard', async () => {
  await append(db.sql);
  const batch = await claimed(db.sql);
  expect(await dueIn()).toBe(30);
  await acknowledge(db.sql, batch, []);
  expect(await dueIn()).toBe(0);
});

test('retention counts from the report, and asks for more if any kind of row fills its page', async () => {
  const retain = () =>
    callRow(db.sql, 'retain_outbox', { limit: 1, payload_days: 1, event_days: 3, inbox_days: 3 });
  await append(db.sql);
  await advanceClock(db.pool, '4 days');
  await report({ outcome: 'published' });
  expect(await retain()).toEqual({ removed: 0, more: false });
  await advanceClock(db.pool, '2 days');
  expect(await retain()).toEqual({ removed: 1, more: true });
});
