import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { prometheusText, toSamples } from '../../../../shared/api/metrics.ts';
import type { Metrics } from '../../../../shared/metrics/metrics.ts';
import { callSql, callValue } from '../../../../shared/database/call-sql.ts';
import type { OutboxEventPage, OutboxMetrics } from '../../../../shared/api/outbox.ts';
import type { OUTBOX_STATES } from '../../../../shared/outbox/events.ts';
import { claimEvents } from '../../../../shared/outbox/relay.ts';
import { advanceClock, readClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import {
  append,
  appendMany,
  appendRounds,
  expireShards,
  makeHoldsDue,
  relay,
} from '../support/outbox.ts';
import { scriptedPublisher } from '../support/scripted-publisher.ts';

type OutboxState = (typeof OUTBOX_STATES)[number];

const db = await useDatabase();

const failed = { outcome: 'failed', error: { code: 'http_500', message: 'No.' } } as const;
const rejected = { outcome: 'rejected', error: { code: 'http_422', message: 'No.' } } as const;

/** Copies the rows of the only event until there are this many, which is much faster than appending. */
async function multiplyEvent(count: number): Promise<void> {
  for (const table of ['outbox_events', 'outbox_pending'])
    await db.pool.query(
      `insert into leasehold.${table} overriding system value
       select copied.* from leasehold.${table} t, generate_series(2, $1::int) n, md5(n::text) new_id,
         jsonb_populate_record(t, jsonb_build_object('id', new_id, 'event_id', new_id, 'position', n, 'version', n)) copied`,
      [count],
    );
}

/** Event ids of all pages. */
async function listed(filter: object, limit = 2): Promise<string[]> {
  const ids: string[] = [];
  let cursor: string | null = null;
  do {
    const page: OutboxEventPage = await callValue(db.sql, 'list_outbox_events', {
      filter,
      limit,
      cursor,
    });
    expect(page.events.length).toBeLessThanOrEqual(limit);
    ids.push(...page.events.map(({ id }) => id));
    cursor = page.next_cursor;
  } while (cursor !== null);
  return ids;
}

/** Creates three aggregates in each state, and returns the event ids by state. */
async function addEventsInEachState(): Promise<Record<OutboxState, string[]>> {
  const names = ['p', 'q', 'r'];
  const publisher = scriptedPublisher();
  publisher.script = (event) => {
    if (event.aggregateId.startsWith('poison')) return rejected;
    if (event.aggregateId.startsWith('failing')) return { ...failed, retryAfterMs: 60_000 };
    return undefined;
  };
  const out = await appendRounds(
    db.sql,
    names.map((name) => `out ${name}`),
    1,
  );
  const failing = await appendRounds(
    db.sql,
    names.map((name) => `failing ${name}`),
    2,
  );
  const poison = await appendRounds(
    db.sql,
    names.map((name) => `poison ${name}`),
    1,
  );
  await relay(db.sql, publisher);
  const [skipped = ''] = poison.get('poison p') ?? [];
  await callSql(db.sql, 'skip_events', { event_ids: [skipped], reason: 'r', actor: 'ana' });
  const free = await appendRounds(
    db.sql,
    names.map((name) => `free ${name}`),
    1,
  );
  const flat = (of: Map<string, string[]>): string[] => [...of.values()].flat();
  return {
    pending: flat(free),
    held: flat(failing),
    quarantined: flat(poison).filter((id) => id !== skipped),
    published: flat(out),
    skipped: [skipped],
  };
}

describe('leasehold.list_outbox_events', () => {
  test('lists events by state, page by page', async () => {
    const expected = await addEventsInEachState();
    for (const state of Object.keys(expected) as OutboxState[]) {
      const found = await listed({ state });
      expect([state, found.toSorted()]).toEqual([state, expected[state].toSorted()]);
    }
  });

  test('lists waiting events oldest first, and all others newest first', async () => {
    const expected = await addEventsInEachState();
    expect(await listed({ state: 'pending' })).toEqual(expected.pending);
    const all = Object.values(expected).flat();
    expect(await listed({}, 5)).toEqual(all.toSorted().toReversed());
  });

  test('lists the events of one aggregate newest first, and can filter them by state', async () => {
    const ids = (await appendRounds(db.sql, ['a', 'b'], 5)).get('a') ?? [];
    const aggregate = { aggregate_type: 'order', aggregate_id: 'a' };
    expect(await listed(aggregate)).toEqual(ids.toReversed());
    const publisher = scriptedPublisher();
    publisher.script = (event) => (event.version === 3 ? failed : undefined);
    await relay(db.sql, publisher);
    expect(await listed({ ...aggregate, state: 'published' })).toEqual(
      ids.slice(0, 2).toReversed(),
    );
    expect(await listed({ ...aggregate, state: 'held' })).toEqual(ids.slice(2).toReversed());
  });

  test(
    'reads at most 2,000 events per call and continues with a cursor',
    { tags: 'slow' },
    async () => {
      await append(db.sql, { aggregateId: 'many' });
      await multiplyEvent(2100);
      const page = await callValue(db.sql, 'list_outbox_events', {
        filter: { aggregate_type: 'order', aggregate_id: 'many', state: 'published' },
        cursor: null,
        limit: 10,
      });
      expect(page).toEqual({ events: [], next_cursor: '101' });
    },
  );

  test.each([
    ['limit', { limit: 0 }],
    ['limit', { limit: 201 }],
    ['cursor', { limit: 1, cursor: 'x' }],
    ['aggregate_id', { limit: 1, filter: { aggregate_type: 'order' } }],
    ['aggregate_id', { limit: 1, filter: { aggregate_id: '1' } }],
  ])('refuses %s %j', async (path, input) => {
    const args = { filter: {}, cursor: null, ...input };
    await expect(callValue(db.sql, 'list_outbox_events', args)).rejects.toMatchObject({
      problems: [{ path }],
    });
  });
});

describe('leasehold.get_outbox_event and leasehold.outbox_event_document', () => {
  test('S4.2 show the envelope with times, attempts and the last error', async () => {
    const { eventId } = await append(db.sql, {
      schemaVersion: 2,
      headers: { traceparent: '00-a' },
      occurredAt: '2026-01-02T03:04:05.678Z',
    });
    const publisher = scriptedPublisher();
    publisher.script = () => ({ ...failed, retryAfterMs: 60_000 });
    await relay(db.sql, publisher);
    expect(await callValue(db.sql, 'get_outbox_event', { event_id: eventId })).toMatchObject({
      id: eventId,
      aggregate_type: 'order',
      aggregate_id: '42',
      version: 1,
      type: 'order.placed',
      schema_version: 2,
      payload: { total: 10 },
      has_payload: true,
      headers: { traceparent: '00-a' },
      occurred_at: '2026-01-02T03:04:05.678Z',
      created_at: expect.stringMatching(/^2\d{3}-.*Z$/) as unknown,
      created_by: 'test',
      attempts: 1,
      last_error: failed.error,
      retry_at: expect.stringMatching(/Z$/) as unknown,
      done_at: null,
    });
    expect(await callValue(db.sql, 'get_outbox_event', { event_id: uuidv7() })).toBeNull();
  });
});

describe('leasehold.events_since', () => {
  test('returns every event once, in pages, each with a cursor', async () => {
    await appendMany(db.pool, 'fed', 25);
    const seen: number[] = [];
    let cursor: string | null = null;
    const readOn = async (): Promise<number> => {
      const events = await callSql(db.sql, 'events_since', { cursor, limit: 10 });
      seen.push(...events.map(({ version }) => Number(version)));
      cursor = events.at(-1)?.cursor ?? cursor;
      return seen.length;
    };
    // An open transaction in any database of the server delays the feed.
    await expect.poll(readOn, { timeout: 60_000 }).toBe(25);
    expect(seen).toEqual(Array.from({ length: 25 }, (_, i) => i + 1));
  }, 120_000);

  test.each([
    ['limit', { limit: 0 }],
    ['limit', { limit: 501 }],
    ['cursor', { limit: 1, cursor: 'x' }],
  ])('refuses %s %j', async (path, input) => {
    await expect(callSql(db.sql, 'events_since', { cursor: null, ...input })).rejects.toMatchObject(
      { problems: [{ path }] },
    );
  });
});

describe('leasehold.outbox_next_due', () => {
  test('is never, now, the end of a lease, or the next attempt of a held event', async () => {
    const inSeconds = async (): Promise<number | undefined> => {
      const at = await callValue(db.sql, 'outbox_next_due', {});
      return at === null
        ? undefined
        : Math.round((at.getTime() - (await readClock(db.pool))) / 1000) + 0;
    };
    expect(await inSeconds()).toBeUndefined();
    await append(db.sql);
    expect(await inSeconds()).toBe(0);
    await claimEvents(db.sql, {
      owner: 'dies',
      claim_id: uuidv7(),
      lease_seconds: 300,
      limit: 1,
    });
    expect(await inSeconds()).toBe(300);
    await expireShards(db.pool);
    const publisher = scriptedPublisher();
    publisher.script = () => ({ ...failed, retryAfterMs: 60_000 });
    await relay(db.sql, publisher);
    expect(await inSeconds()).toBe(60);
    publisher.script = () => rejected;
    await makeHoldsDue(db.pool);
    await relay(db.sql, publisher);
    // Quarantined events never become due by themselves.
    expect(await inSeconds()).toBeUndefined();
  });
});

describe('leasehold.outbox_metrics', () => {
  test('S4.8 report age, counts, rates, batches, consumers, growth and retention', async () => {
    await addEventsInEachState();
    await advanceClock(db.pool, '90 s');
    const { rows } = await db.pool.query<{ event_id: string }>(
      `select event_id from leasehold.outbox_published where outcome = 'published'`,
    );
    for (const { event_id } of [...rows, ...rows]) {
      await db.sql.query('select * from leasehold.accept_event($1, $2)', ['stock', event_id]);
    }
    await db.sql.query('select * from leasehold.accept_event($1, $2)', ['foreign', 'not a uuid']);
    await db.sql.query(`select leasehold.park_event('late', 'e', 'order', '1', 5, '{}')`, []);
    const metrics: OutboxMetrics = await callValue(db.sql, 'outbox_metrics', {});
    expect(metrics).toMatchObject({
      pending: { count: 3, capped: false },
      // Three events failed, three wait behind them, and two are in quarantine.
      held: { count: 8, capped: false },
      quarantined: { count: 2, capped: false },
      last_minutes: { published: 3, tries: 9, failures: 6, failure_rate: 0.6667 },
      consumers: [
        { consumer: 'foreign', accepted: 1, duplicates: 0, mean_lag_ms: null, parked: 0 },
        { consumer: 'late', accepted: 0, parked: 1 },
        { consumer: 'stock', accepted: 3, duplicates: 3, parked: 0 },
      ],
      retention: { payloads_dropped_until: null },
    });
    expect(metrics.oldest_unpublished_seconds).toBeGreaterThanOrEqual(90);
    expect(metrics.oldest_unpublished_seconds).toBeLessThan(120);
    expect(metrics.last_minutes.per_second).toBeGreaterThan(0);
    expect(metrics.batches.mean_ms).toBeGreaterThanOrEqual(0);
    expect(metrics.batches.newest_at).toMatch(/Z$/);
    expect(metrics.consumers[2]?.mean_lag_ms).toBeGreaterThan(0);
    const tables = new Map(metrics.tables.map(({ table, bytes }) => [table, bytes]));
    expect([...tables.keys()]).toEqual(
      expect.arrayContaining(['aggregates', 'inbox_events', 'outbox_events', 'outbox_pending']),
    );
    expect(tables.get('outbox_events')).toBeGreaterThan(0);
    expect(metrics.retention.oldest_event_at).toMatch(/Z$/);

    const all: Metrics = await callValue(db.sql, 'metrics', {});
    expect(prometheusText(toSamples(all, Date.parse(all.at))).split('\n')).toEqual(
      expect.arrayContaining([
        'leasehold_outbox_events{state="pending"} 3',
        'leasehold_outbox_events{state="quarantined"} 2',
        'leasehold_outbox_attempts_per_second{outcome="published"} 0.01',
        'leasehold_outbox_attempts_per_second{outcome="failed"} 0.02',
        'leasehold_outbox_failure_ratio 0.6667',
        'leasehold_inbox_duplicates{consumer="stock"} 3',
        'leasehold_inbox_parked{consumer="late"} 1',
        expect.stringMatching(/^leasehold_outbox_batch_seconds\{stat="max"\} \d/),
        expect.stringMatching(/^leasehold_inbox_lag_seconds\{consumer="stock",stat="mean"\} \d/),
        expect.stringMatching(/^leasehold_outbox_table_bytes\{table="outbox_events"\} [1-9]/),
        expect.stringMatching(/^leasehold_outbox_oldest_retained_age_seconds [1-9]/),
      ]),
    );
  });

  test('report zero when nothing waits', async () => {
    const metrics: OutboxMetrics = await callValue(db.sql, 'outbox_metrics', {});
    expect(metrics).toMatchObject({
      oldest_unpublished_seconds: null,
      pending: { count: 0, capped: false },
      batches: { newest_at: null, mean_ms: null },
      retention: { oldest_event_at: null },
    });
  });

  test('stop counting at 10,000', { tags: 'slow' }, async () => {
    await append(db.sql);
    await multiplyEvent(10_001);
    const metrics: OutboxMetrics = await callValue(db.sql, 'outbox_metrics', {});
    expect(metrics.pending).toEqual({ count: 10_000, capped: true });
  });
});
