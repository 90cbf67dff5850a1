import type pg from 'pg';
import { uuidv7 } from 'uuidv7';

import { callRow } from '../../../../shared/database/call-sql.ts';
import type { JsonValue } from '../../../../shared/lib/json.ts';
import type { Sql } from '../../../../shared/lib/ports.ts';
import { webIds } from '../../../../shared/lib/web-ports.ts';
import { defineEvent } from '../../../../shared/jobs/define-event.ts';
import { defined } from '../../../../shared/lib/collections.ts';
import { unchecked } from '../../../../shared/lib/standard-schema.ts';
import type { NewEvent } from '../../../../shared/outbox/events.ts';
import type { AppendedEvent } from './append-in.ts';
import type { Publisher } from '../../../../shared/outbox/publish.ts';
import { relayPass } from '../../../../shared/outbox/relay.ts';
import type { RelayPassDeps, RelayReport } from '../../../../shared/outbox/relay.ts';
import { advanceClockTo } from '../../../support/clock.ts';
import { NODE_PORTS } from '../../../support/node-ports.ts';

export function newEvent(overrides: Partial<NewEvent> = {}): NewEvent & { readonly id: string } {
  return {
    id: uuidv7(),
    aggregateType: 'order',
    aggregateId: '42',
    type: 'order.placed',
    payload: { total: 10 },
    ...overrides,
  };
}

/** Appends an event in its own transaction. With `payload: undefined` it has no body. */
export async function append(
  sql: Sql,
  overrides: Partial<Omit<NewEvent, 'payload'>> & { readonly payload?: JsonValue | undefined } = {},
): Promise<AppendedEvent> {
  const event = { ...newEvent(), ...overrides };
  const row = await callRow(sql, 'append_event', {
    id: event.id,
    aggregate_type: event.aggregateType,
    aggregate_id: event.aggregateId,
    type: event.type,
    payload: event.payload,
    version: event.version,
    schema_version: event.schemaVersion,
    headers: event.headers,
    occurred_at: event.occurredAt,
    actor: 'test',
  });
  return {
    outcome: row.outcome,
    eventId: event.id,
    version: Number(row.version),
    createdAt: row.created_at,
  } as AppendedEvent;
}

/** Appends events to several aggregates in turn, and returns their ids by aggregate. */
export async function appendRounds(
  sql: Sql,
  aggregateIds: readonly string[],
  rounds: number,
): Promise<Map<string, string[]>> {
  const ids = new Map(aggregateIds.map((aggregateId) => [aggregateId, [] as string[]]));
  for (let round = 0; round < rounds; round += 1) {
    for (const aggregateId of aggregateIds) {
      const { eventId } = await append(sql, { aggregateId, payload: { round } });
      ids.get(aggregateId)?.push(eventId);
    }
  }
  return ids;
}

/** Returns the ids of `count` orders whose events share a shard. */
export async function sameShard(pool: pg.Pool, count: number): Promise<string[]> {
  const { rows } = await pool.query<{ id: string }>(
    `select i::text as id from generate_series(1, 10000) i where leasehold.outbox_shard('order', i::text) = 5 limit $1`,
    [count],
  );
  return rows.map(({ id }) => id);
}

/** Runs one pass of the relay with one minute of time. */
export async function relay(
  sql: Sql,
  publisher: Publisher,
  overrides: Partial<RelayPassDeps> & {
    readonly maxAttempts?: number;
    readonly invocationMs?: number;
  } = {},
): Promise<RelayReport> {
  const { maxAttempts = 10, invocationMs = 60_000, ...ports } = overrides;
  const deps = { sql, publisher, ids: webIds, ...NODE_PORTS, ...ports };
  return await relayPass(deps, {
    invocationEndsAt: deps.clock.now() + invocationMs,
    maxAttempts,
  });
}

/** Ids of published events, in the order in which they were marked, then by position. */
export async function publishedIds(pool: pg.Pool): Promise<string[]> {
  const { rows } = await pool.query<{ event_id: string }>(
    `select p.event_id from leasehold.outbox_published p join leasehold.outbox_events e on e.id = p.event_id
     where p.outcome = 'published' order by p.at, e.position`,
  );
  return rows.map((row) => row.event_id);
}

export async function pendingCount(pool: pg.Pool): Promise<number> {
  const { rows } = await pool.query<{ count: number }>(
    'select count(*)::int as count from leasehold.outbox_pending',
  );
  return rows[0]?.count ?? -1;
}

/** Lets time pass until every held event is due. */
export function makeHoldsDue(pool: pg.Pool): Promise<void> {
  return advanceClockTo(
    pool,
    'select run_at from leasehold.outbox_holds union all select clock_timestamp()',
  );
}

/** Lets time pass until the leases of all shards have ended. */
export function expireShards(pool: pg.Pool): Promise<void> {
  return advanceClockTo(pool, 'select leased_until from leasehold.outbox_shards');
}

/** Appends many events to one aggregate in one transaction. */
export async function appendMany(pool: pg.Pool, aggregateId: string, count: number): Promise<void> {
  await pool.query(
    `select leasehold.append_event(leasehold.new_job_id(), 'order', $1, 'order.changed', to_jsonb(i))
     from generate_series(1, $2::int) i`,
    [aggregateId, count],
  );
}

/** Empties the outbox. */
export async function clearOutbox(pool: pg.Pool): Promise<void> {
  await pool.query(
    `truncate leasehold.outbox_events, leasehold.outbox_pending, leasehold.outbox_holds, leasehold.outbox_published,
       leasehold.aggregates`,
  );
  await pool.query(
    `alter table leasehold.outbox_log disable trigger all;
     truncate leasehold.outbox_log;
     alter table leasehold.outbox_log enable trigger all;
     update leasehold.outbox_shards
     set leased_until = clock_timestamp(), batch_at = null, batch_ms = null, batch_events = null`,
  );
}

/** The arguments with which `publish` appends this event. */
export function toPublishArgs(event: NewEvent, tx?: object) {
  const { type, aggregateType, aggregateId, schemaVersion, payload, headers, occurredAt } = event;
  const outbox = { aggregateType, aggregateId: () => aggregateId, ...defined({ schemaVersion }) };
  const options = defined({
    tx,
    id: event.id,
    version: event.version,
    headers: headers as Record<string, string> | undefined,
    occurredAt: occurredAt === undefined ? undefined : new Date(occurredAt),
  });
  return [defineEvent({ type, schema: unchecked<unknown>(), outbox }), payload, options] as const;
}
