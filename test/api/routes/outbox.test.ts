import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { createApp } from '../../../functions/http/app.ts';
import { callValue } from '../../../shared/database/call-sql.ts';
import { tick } from '../../../shared/dispatch/dispatcher.ts';
import { runTask } from '../../../shared/dispatch/tasks.ts';
import { MAX_RELAY_MS } from '../../../shared/lib/limits.ts';
import type { OutboxEventDetails } from '../../../shared/api/outbox.ts';
import { append, pendingCount } from '../../engine/outbox/support/outbox.ts';
import { scriptedPublisher } from '../../engine/outbox/support/scripted-publisher.ts';
import { ManualClock } from '../../support/manual-clock.ts';
import { useApp } from '../../support/app.ts';
import type { TestApp } from '../../support/app.ts';

const app = await useApp();

const EVENT = { aggregate_type: 'order', aggregate_id: '42', type: 'order.placed' };
const RELAY = { queue: 'outbox', relay: true };

async function state(eventId: string): Promise<string | undefined> {
  const event: OutboxEventDetails | null = await callValue(app.database.sql, 'get_outbox_event', {
    event_id: eventId,
  });
  return event?.state;
}

describe('access to the outbox', () => {
  test.each([
    ['GET', '/v1/outbox/events', undefined],
    ['GET', `/v1/outbox/events/${uuidv7()}`, undefined],
    ['POST', '/v1/outbox/replay', { event_ids: [uuidv7()], reason: 'r' }],
    ['POST', '/v1/outbox/skip', { event_ids: [uuidv7()], reason: 'r' }],
    ['GET', '/v1/outbox/feed', undefined],
    ['GET', '/v1/outbox/aggregates/order/42/events', undefined],
    ['GET', '/v1/outbox/metrics', undefined],
    ['POST', '/v1/work', RELAY],
  ])('%s %s refuses a token for certain queues', async (method, path, body) => {
    const answer = await app.call(method, path, { body, queues: ['emails'] });
    expect([answer.status, answer.body['code']]).toEqual([403, 'forbidden']);
  });

  test.each([
    ['POST', '/v1/outbox/events', 'enqueue operate'],
    ['GET', '/v1/outbox/events', 'enqueue'],
    ['POST', '/v1/outbox/replay', 'enqueue read work'],
    ['POST', '/v1/outbox/skip', 'enqueue read work'],
  ])('%s %s refuses the scope %s', async (method, path, scope) => {
    const body = method === 'POST' ? EVENT : undefined;
    expect((await app.call(method, path, { body, scope })).status).toBe(403);
  });
});

describe('appending an event over HTTP', () => {
  test('stores the actor and the trace of the request, and returns the URL of the event', async () => {
    const traceparent = '00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01';
    const answer = await app.call('POST', '/v1/outbox/events', {
      body: { ...EVENT, headers: { tenant: 'acme' } },
      headers: { traceparent },
      actor: 'shop',
    });
    expect(answer.status).toBe(201);
    const read = await app.call('GET', answer.headers.get('location') ?? '');
    expect(read.body).toMatchObject({
      created_by: 'shop',
      headers: { traceparent, tenant: 'acme' },
      has_payload: false,
    });
  });

  test('wakes the relay after the commit, if there is a publisher', async () => {
    await app.call('POST', '/v1/outbox/events', { body: EVENT });
    await app.backgroundDone();
    expect(app.launched).toEqual([]);
    const deps = app.deps({ publisher: scriptedPublisher() });
    await app.callApp({ deps }, await app.request('POST', '/v1/outbox/events', { body: EVENT }));
    await app.backgroundDone();
    expect(app.launched).toEqual([{ task: 'relay' }]);
  });

  test.each([
    ['aggregate_type', { aggregate_type: '' }],
    ['aggregate_id', { aggregate_id: 'x'.repeat(201) }],
    ['type', { type: undefined }],
    ['version', { version: 0 }],
    ['schema_version', { schema_version: 1_000_001 }],
    ['headers', { headers: { count: 1 } }],
    ['occurred_at', { occurred_at: 'yesterday' }],
    ['payload', { payload: 'x'.repeat(1024 * 1024) }],
    ['total', { total: 10 }],
  ])('names an invalid %s', async (path, change) => {
    const answer = await app.call('POST', '/v1/outbox/events', { body: { ...EVENT, ...change } });
    expect(answer.body).toMatchObject({ code: 'invalid_request', problems: [{ path }] });
  });

  test('stores one event per Idempotency-Key', async () => {
    const send = (): ReturnType<TestApp['call']> =>
      app.call('POST', '/v1/outbox/events', {
        body: { ...EVENT, aggregate_id: 'keyed' },
        headers: { 'idempotency-key': 'one' },
      });
    const [first, second] = [await send(), await send()];
    expect(second.body['id']).toBe(first.body['id']);
    const found = await app.call('GET', '/v1/outbox/aggregates/order/keyed/events');
    expect(found.body['events']).toHaveLength(1);
  });
});

test('the events of an aggregate tell a missing payload from null and from a deleted one, and show skipped events', async () => {
  const { sql, pool } = app.database;
  const aggregateId = 'bodies';
  await append(sql, { aggregateId, payload: undefined });
  await append(sql, { aggregateId, payload: null });
  const { eventId } = await append(sql, { aggregateId });
  await pool.query(
    'update leasehold.outbox_events set payload = null, payload_dropped_at = now() where id = $1',
    [eventId],
  );
  await pool.query('delete from leasehold.outbox_pending where event_id = $1', [eventId]);
  await pool.query(
    `insert into leasehold.outbox_published (event_id, outcome, at, attempts, by) values ($1, 'skipped', now(), 1, 'ana')`,
    [eventId],
  );
  const { body } = await app.call('GET', '/v1/outbox/aggregates/order/bodies/events');
  expect(body['events']).toMatchObject([
    { version: 1, has_payload: false, payload_dropped: false, state: 'pending' },
    { version: 2, has_payload: true, payload: null, payload_dropped: false, state: 'pending' },
    { version: 3, has_payload: false, payload_dropped: true, state: 'skipped' },
  ]);
});

describe('a call for the relay', () => {
  test('publishes waiting events, and reports what it did', async () => {
    const publisher = scriptedPublisher();
    const { eventId } = await append(app.database.sql, { aggregateId: 'poked' });
    const deps = app.deps({ publisher });
    const poke = async (): Promise<unknown> =>
      (await app.callApp({ deps }, await app.request('POST', '/v1/work', { body: RELAY }))).body;
    expect(await poke()).toMatchObject({ outcome: 'relayed', failed: 0, ended: 'empty' });
    expect(await state(eventId)).toBe('published');
    expect(await poke()).toEqual({ outcome: 'empty', queue: 'outbox' });
  });

  test('that runs out of time leaves the rest to the dispatcher', async () => {
    await append(app.database.sql, { aggregateId: 'slow' });
    await append(app.database.sql, { aggregateId: 'slow too' });
    const publisher = scriptedPublisher();
    const clock = new ManualClock(Date.now());
    publisher.script = () => {
      clock.jump(MAX_RELAY_MS);
      return undefined;
    };
    const deps = app.deps({ publisher, clock, invocationMs: 3_600_000 });
    const request = await app.request('POST', '/v1/work', { body: RELAY });
    const response = await createApp(deps).fetch(request);
    expect(await response.json()).toMatchObject({ outcome: 'relayed', ended: 'time_up' });
    await app.backgroundDone();
    expect(app.wakes).toContain(clock.now());
  });

  test('is refused without a signature and without a token', async () => {
    expect((await app.call('POST', '/v1/work', { body: RELAY, scope: null })).status).toBe(401);
  });
});

describe('the tick', () => {
  test('publishes events whose poke was lost', async () => {
    const publisher = scriptedPublisher();
    const { eventId } = await append(app.database.sql, { aggregateId: 'ticked' });
    await tick(app.deps({ publisher }));
    expect(app.launched).toEqual([{ task: 'relay' }]);
    await runTask(app.deps({ publisher }), { task: 'relay' });
    expect(await state(eventId)).toBe('published');
    expect(await pendingCount(app.database.pool)).toBe(0);
  });

  test('does not query the outbox without a publisher', async () => {
    const seen: string[] = [];
    const { sql } = app.http;
    await tick(
      app.deps({
        sql: {
          query: (text, values, options) => {
            seen.push(text);
            return sql.query(text, values, options);
          },
        },
      }),
    );
    expect(seen.join()).not.toContain('outbox_next_due');
  });

  test('follows within a second when the relay fails', async () => {
    app.http.endpoint.faults.next({ kind: 'sql_error', code: 'XX000' }, { match: /claim_events/ });
    const clock = new ManualClock(Date.now());
    await runTask(app.deps({ publisher: scriptedPublisher(), clock }), { task: 'relay' });
    expect(app.log.lines.at(-1)).toMatchObject({
      event: 'background_task_failed',
      fields: { task: 'relay' },
    });
    expect(app.wakes.at(-1)).toBe(clock.now() + 1000);
  });
});

describe('the log', () => {
  test('has an error when an event is quarantined, but not when it only fails', async () => {
    const publisher = scriptedPublisher();
    const error = { code: 'refused', message: 'No.' };
    for (const outcome of ['failed', 'rejected'] as const) {
      await append(app.database.sql, { aggregateId: outcome });
      publisher.script = () => ({ outcome, error });
      await runTask(app.deps({ publisher }), { task: 'relay' });
    }
    expect(app.log.lines.filter(({ event }) => event === 'events_quarantined')).toMatchObject([
      { level: 'error', fields: { count: 1 } },
    ]);
  });

  test('has a warning when the launches of the relay have claimed nothing for ten seconds', async () => {
    await append(app.database.sql, { aggregateId: 'stalled' });
    const clock = new ManualClock(Date.now());
    const deps = app.deps({ publisher: scriptedPublisher(), clock });
    const warnings: boolean[] = [];
    for (const ms of [0, 1000, 10_000, 20_000]) {
      clock.jump(ms);
      await tick(deps);
      warnings.push(app.log.events.includes('launches_stalled'));
    }
    expect(warnings).toEqual([false, false, false, true]);
  });
});
