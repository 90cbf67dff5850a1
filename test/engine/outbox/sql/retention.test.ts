import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { callRow, callSql, callValue } from '../../../../shared/database/call-sql.ts';
import type { OutboxMetrics } from '../../../../shared/api/outbox.ts';
import { advanceAllClocks } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { append, appendRounds, makeHoldsDue, newEvent, relay } from '../support/outbox.ts';
import { scriptedPublisher } from '../support/scripted-publisher.ts';

const db = await useDatabase();

const publisher = scriptedPublisher();
const DAYS = { payload_days: 30, event_days: 90, inbox_days: 60 };

async function retained(limit = 1000): Promise<number> {
  let removed = 0;
  for (;;) {
    const call: { removed: number } = await callRow(db.sql, 'retain_outbox', { limit, ...DAYS });
    if (call.removed === 0) return removed;
    removed += call.removed;
  }
}

const passDays = (days: number): Promise<void> => advanceAllClocks(db.pool, `${days} days`);

describe('leasehold.retain_outbox', () => {
  test('S4.9 deletes the payload first, then the envelope, and then the event with its log', async () => {
    const script = scriptedPublisher();
    script.script = (event) =>
      event.attempt === 1 ? { outcome: 'failed', error: { code: 'x', message: 'X.' } } : undefined;
    const { eventId } = await append(db.sql, { headers: { tenant: 'acme' } });
    await relay(db.sql, script);
    await makeHoldsDue(db.pool);
    await relay(db.sql, script);
    await passDays(31);
    await retained();
    expect(await callValue(db.sql, 'get_outbox_event', { event_id: eventId })).toMatchObject({
      state: 'published',
      has_payload: false,
      payload: null,
      payload_dropped_at: expect.stringMatching(/Z$/) as unknown,
      headers: { tenant: 'acme' },
      attempts: 2,
      log: [{ type: 'failed' }],
    });
    const metrics: OutboxMetrics = await callValue(db.sql, 'outbox_metrics', {});
    expect(metrics.retention.payloads_dropped_until).toMatch(/Z$/);
    const other = await append(db.sql, { aggregateId: uuidv7() });
    await relay(db.sql, publisher);
    await passDays(91);
    // The log is kept for at least one day. An event with a new entry waits, and the others go.
    await db.pool.query(
      `insert into leasehold.outbox_log (event_id, type, actor) values ($1, 'failed', 'test')`,
      [eventId],
    );
    await retained();
    expect(await callValue(db.sql, 'get_outbox_event', { event_id: eventId })).toMatchObject({
      log: [{ type: 'failed' }, { type: 'failed' }],
    });
    expect(await callValue(db.sql, 'get_outbox_event', { event_id: other.eventId })).toBeNull();
    await passDays(1);
    await retained();
    expect(await callValue(db.sql, 'get_outbox_event', { event_id: eventId })).toBeNull();
    const { rows } = await db.pool.query(
      `select (select count(*)::int from leasehold.outbox_log where event_id = $1) as log,
         (select count(*)::int from leasehold.outbox_published where event_id = $1) as published`,
      [eventId],
    );
    expect(rows).toEqual([{ log: 0, published: 0 }]);
    // The aggregate continues with its next version.
    expect((await append(db.sql)).version).toBe(2);
  });

  test('deletes the other events when one event is locked', async () => {
    const locked = await append(db.sql);
    const free = await append(db.sql);
    await relay(db.sql, publisher);
    await passDays(365);
    const [holder, cleaner] = [await db.pool.connect(), await db.pool.connect()];
    try {
      await holder.query('begin');
      await holder.query(
        'select 1 from leasehold.outbox_published where event_id = $1 for update',
        [locked.eventId],
      );
      await cleaner.query(`set lock_timeout = '1s'`);
      await cleaner.query('select leasehold.retain_outbox(100, null, 90, null)');
    } finally {
      await holder.query('rollback');
      await cleaner.query('reset lock_timeout');
      holder.release();
      cleaner.release();
    }
    expect(await callValue(db.sql, 'get_outbox_event', { event_id: free.eventId })).toBeNull();
    expect(
      await callValue(db.sql, 'get_outbox_event', { event_id: locked.eventId }),
    ).not.toBeNull();
  });

  test('never deletes events that are pending, held or quarantined', async () => {
    const script = scriptedPublisher();
    script.script = (event) => {
      if (event.aggregateId === 'poison') {
        return { outcome: 'rejected', error: { code: 'x', message: 'X.' } };
      }
      return event.aggregateId === 'failing'
        ? { outcome: 'failed', error: { code: 'x', message: 'X.' } }
        : undefined;
    };
    const ids = await appendRounds(db.sql, ['poison', 'failing', 'out'], 2);
    await relay(db.sql, script);
    const { eventId } = await append(db.sql, { aggregateId: 'pending' });
    await passDays(365);
    expect(await retained()).toBeGreaterThan(0);
    for (const id of [eventId, ...(ids.get('poison') ?? []), ...(ids.get('failing') ?? [])]) {
      expect(await callValue(db.sql, 'get_outbox_event', { event_id: id })).toMatchObject({
        has_payload: true,
      });
    }
    for (const id of ids.get('out') ?? []) {
      expect(await callValue(db.sql, 'get_outbox_event', { event_id: id })).toBeNull();
    }
    await callSql(db.sql, 'replay_events', {
      event_ids: [ids.get('poison')?.[0] ?? ''],
      reason: 'r',
      actor: 'a',
    });
    await relay(db.sql, publisher);
    expect(publisher.sent('poison')).toEqual(ids.get('poison'));
  });

  test('continues where it stopped, for any batch size', async () => {
    // One acknowledgement gives the same time to many events.
    await appendRounds(db.sql, ['1'], 30);
    await relay(db.sql, publisher);
    await passDays(31);
    const steps: number[] = [];
    for (;;) {
      const { removed }: { removed: number } = await callRow(db.sql, 'retain_outbox', {
        limit: 7,
        ...DAYS,
      });
      if (removed === 0) break;
      steps.push(removed);
    }
    expect(steps).toEqual([7, 7, 7, 7, 2]);
    const { rows } = await db.pool.query(
      'select count(*)::int as left from leasehold.outbox_events where payload is not null',
    );
    expect(rows).toEqual([{ left: 0 }]);
  });

  test('an event without a payload is not reported as having lost it', async () => {
    const event = { ...newEvent(), payload: undefined };
    await append(db.sql, event);
    await relay(db.sql, publisher);
    await passDays(31);
    await retained();
    expect(await callValue(db.sql, 'get_outbox_event', { event_id: event.id })).toMatchObject({
      has_payload: false,
      payload_dropped_at: null,
    });
  });

  test('an event that is appended again after its payload was deleted is still the same event', async () => {
    // An id is valid for a day around its time. So only one from a clock that is ahead can outlive its payload.
    const time = (Date.now() + 12 * 3_600_000).toString(16).padStart(12, '0');
    const event = newEvent({ id: `${time.slice(0, 8)}-${time.slice(8)}${uuidv7().slice(13)}` });
    await append(db.sql, event);
    await relay(db.sql, publisher);
    await passDays(1);
    expect(
      await callRow(db.sql, 'retain_outbox', { limit: 10, ...DAYS, payload_days: 1 }),
    ).toMatchObject({ removed: 1 });
    expect(await append(db.sql, event)).toMatchObject({
      outcome: 'exists',
    });
  });

  test('deletes old records of consumers', async () => {
    const accept = () =>
      db.sql.query('select * from leasehold.accept_event($1, $2)', ['stock', uuidv7()]);
    await accept();
    await passDays(2);
    await accept();
    await passDays(59);
    expect(await retained()).toBe(1);
    const { rows } = await db.pool.query('select 1 from leasehold.inbox_events');
    expect(rows).toHaveLength(1);
  });

  test('two passes at the same time do not wait for each other', async () => {
    const client = await db.pool.connect();
    await client.query('begin');
    await client.query(
      `select 1 from leasehold.maintenance where kind = 'cursor' and name = 'outbox' for update`,
    );
    expect(await callRow(db.sql, 'retain_outbox', { limit: 10, ...DAYS })).toEqual({
      removed: 0,
      more: false,
    });
    await client.query('rollback');
    client.release();
  });

  test.each([
    ['payload_days', { payload_days: 0 }],
    ['event_days', { event_days: 1, payload_days: 1 }],
    ['event_days', { event_days: 20 }],
    ['inbox_days', { inbox_days: 0 }],
  ])('refuses %s %j', async (path, change) => {
    const input = { limit: 10, ...DAYS, ...change };
    await expect(callRow(db.sql, 'retain_outbox', input)).rejects.toMatchObject({
      problems: [{ path }],
    });
  });
});

test('the log of the outbox refuses updates, truncation and the deletion of recent rows', async () => {
  await db.pool.query(
    `insert into leasehold.outbox_log (event_id, type, actor) values ($1, 'failed', 'test')`,
    [uuidv7()],
  );
  for (const text of [
    `update leasehold.outbox_log set actor = 'x'`,
    'delete from leasehold.outbox_log',
    'truncate leasehold.outbox_log',
  ]) {
    await expect(db.pool.query(text)).rejects.toMatchObject({ code: 'LH003' });
  }
});
