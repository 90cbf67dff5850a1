import { OUTBOX_API } from '../../shared/api/outbox.ts';
import { defined } from '../../shared/defined.ts';
import { LeaseholdError } from '../../shared/errors.ts';
import { aggregateEventsIn } from '../../shared/inbox/aggregate-events.ts';
import { appendEvent } from '../../shared/outbox/append-event.ts';
import type { eventOf } from '../../shared/outbox/event-row.ts';
import { eventsSince } from '../../shared/outbox/events-since.ts';
import { getOutboxEvent } from '../../shared/outbox/get-outbox-event.ts';
import { listOutboxEvents } from '../../shared/outbox/list-outbox-events.ts';
import { outboxMetrics } from '../../shared/outbox/outbox-metrics.ts';
import { replayEvents } from '../../shared/outbox/replay-events.ts';
import { skipEvents } from '../../shared/outbox/skip-events.ts';
import { implement } from '../implement.ts';
import type { Call } from '../implement.ts';

export const outboxRoutes = implement(OUTBOX_API, {
  appendEvent: async (request, call) => {
    const event = defined({
      id: request.id ?? call.ids.uuidv7(),
      aggregateType: request.aggregate_type,
      aggregateId: request.aggregate_id,
      type: request.type,
      payload: request.payload,
      version: request.version,
      schemaVersion: request.schema_version,
      headers: { ...call.trace, ...request.headers },
      occurredAt: request.occurred_at,
    });
    const stored = await appendEvent(call.sql, { event, actor: call.actor });
    const { outcome, eventId, version, createdAt } = stored;
    return {
      status: outcome === 'appended' ? 201 : 200,
      location: `/v1/outbox/events/${eventId}`,
      body: {
        id: eventId,
        outcome,
        aggregate_type: event.aggregateType,
        aggregate_id: event.aggregateId,
        version,
        created_at: createdAt.toISOString(),
      },
      changed: { relay: true },
    };
  },

  listEvents: async (query, { sql }) => {
    const { aggregate_type: aggregateType, aggregate_id: aggregateId, ...others } = query;
    const { nextCursor, ...page } = await listOutboxEvents(
      sql,
      defined({ ...others, aggregateType, aggregateId }),
    );
    return { body: { ...page, next_cursor: nextCursor } };
  },

  getEvent: async ({ id }, { sql }) => {
    const event = await getOutboxEvent(sql, { eventId: id });
    if (event === undefined) throw new LeaseholdError('not_found', 'No event has this id.');
    return { body: event };
  },

  replayEvents: async (chosen, call) => await settleEvents(call, chosen, replayEvents),
  skipEvents: async (chosen, call) => await settleEvents(call, chosen, skipEvents),

  readEventFeed: async ({ cursor, limit }, { sql }) => {
    const events = await eventsSince(sql, defined({ cursor, limit }));
    return {
      body: {
        events: events.map((event) => ({
          ...eventAnswer(event),
          occurred_at: event.occurredAt.toISOString(),
          created_at: event.createdAt.toISOString(),
          payload_dropped: event.payloadDroppedAt !== null,
        })),
        next_cursor: events.at(-1)?.cursor ?? cursor ?? null,
      },
    };
  },

  readAggregateEvents: async (query, { sql }) => {
    const events = await aggregateEventsIn(
      { run: ({ text, values }) => sql.query(text, values) },
      {
        aggregateType: query.aggregate_type,
        aggregateId: query.aggregate_id,
        afterVersion: query.after_version,
        limit: query.limit,
      },
    );
    return {
      body: {
        events: events.map((event) => ({
          ...eventAnswer(event),
          occurred_at: event.occurredAt,
          created_at: event.createdAt,
          payload_dropped: event.payloadDropped,
          state: event.state,
        })),
      },
    };
  },

  readOutboxMetrics: async (_, { sql }) => ({ body: await outboxMetrics(sql) }),
});

async function settleEvents(
  { sql, actor }: Call,
  { event_ids: eventIds, reason }: { readonly event_ids: string[]; readonly reason: string },
  settle: typeof replayEvents | typeof skipEvents,
) {
  const events = await settle(sql, { eventIds, reason, actor });
  const settled = events.filter(({ outcome }) => outcome !== 'not_quarantined').length;
  return {
    body: { settled, events: events.map(({ eventId, outcome }) => ({ id: eventId, outcome })) },
    changed: { relay: settled > 0 },
  };
}

function eventAnswer(event: ReturnType<typeof eventOf>) {
  return {
    id: event.id,
    aggregate_type: event.aggregateType,
    aggregate_id: event.aggregateId,
    version: event.version,
    type: event.type,
    schema_version: event.schemaVersion,
    has_payload: event.payload !== undefined,
    payload: event.payload ?? null,
    headers: event.headers,
  };
}
