/**
 * The transactional outbox. An app appends an event in the transaction of its own change, so Postgres saves both or neither. A
 * relay publishes the event after the commit, at least once.
 *
 * An event is about an aggregate, such as order 42. It gets the next version of that aggregate, and the relay publishes the
 * events of one aggregate in the order of their versions. The life of an event:
 *
 * 1. `append_event` stores it in `outbox_events`, and adds it to `outbox_pending`. Its aggregate decides on one of 16 shards.
 * 2. A relay leases the shard with `claim_events`, and hands its events to a publisher.
 * 3. `acknowledge_events` records each outcome. A published event moves to `outbox_published`. A failed one gets a row in
 *    `outbox_holds`, and the later events of its aggregate wait for it.
 * 4. After its last attempt, or if the receiver rejects it, the event is quarantined. A person replays or skips it.
 * 5. `retain_outbox` deletes first the payload, and later the event.
 *
 * This file has the types of an event, and shared/api/outbox.ts the HTTP calls. relay.ts runs steps 2 and 3, publish.ts sends events
 * over HTTP, and cloud-events.ts formats them. Only extensions import code from those three, so that an app without events does
 * not bundle them. The receiving side is shared/inbox.
 */
import { checkStorable } from '../jobs/payload.ts';
import type { JsonObject, JsonValue } from '../lib/json.ts';
import { createNonce, webIds } from '../lib/web-ports.ts';

/** One event for the outbox. Append it in the transaction of the change that it describes. */
export interface NewEvent {
  /**
   * UUID version 7 whose time is within a day of the database clock. Repeat with the same id to append the event only once.
   * Default: a new id.
   */
  readonly id?: string;
  /** 1 to 128 characters, e.g. `order`. */
  readonly aggregateType: string;
  /** 1 to 200 characters. */
  readonly aggregateId: string;
  /** 1 to 128 characters, e.g. `order.placed`. */
  readonly type: string;
  /** Up to 1 MiB of JSON. Without it, the event has no body; this differs from `null`. */
  readonly payload?: JsonValue;
  /** The version of the aggregate after this event, from 1; default: the next one. Any other version is rejected. */
  readonly version?: number;
  /** Version of the payload, from 1; default 1. */
  readonly schemaVersion?: number;
  /** A small object that is stored with the event, such as the trace context. */
  readonly headers?: JsonObject;
  /** When it happened, in ISO 8601 with an offset; default: now. */
  readonly occurredAt?: string;
}

/** One event of the outbox, as a publisher gets it from the relay. */
export interface PublishedEvent {
  /** The same in every attempt and after a replay, so that receivers can recognise a repeat. */
  readonly id: string;
  readonly aggregateType: string;
  readonly aggregateId: string;
  /** Number of the event within its aggregate, from 1. Only skipped events leave gaps. */
  readonly version: number;
  readonly type: string;
  readonly schemaVersion: number;
  /** Undefined if the event has no payload. `null` is a JSON value. */
  readonly payload: JsonValue | undefined;
  /**
   * The payload as JSON text, undefined if there is none. Publishers send this text, because it is the same in every attempt
   * and keeps numbers that JavaScript would round.
   */
  readonly payloadJson: string | undefined;
  /** The headers from the producer, including `traceparent`. */
  readonly headers: JsonObject;
  /** ISO 8601. */
  readonly occurredAt: string;
  readonly createdAt: string;
  /** Number of this attempt, from 1. */
  readonly attempt: number;
}

/**
 * - `held`: publishing failed and will be retried, or the event waits for an earlier event of its aggregate that failed.
 * - `quarantined`: there are no more retries until a person decides. Later events of the aggregate wait.
 * - `skipped`: a person has decided that the event is never published.
 */
export const OUTBOX_STATES = ['pending', 'held', 'quarantined', 'published', 'skipped'] as const;

/** The arguments of `leasehold.append_event`, in order. Each is text or null. */
export function newEventValues(event: NewEvent, actor: string): (string | null)[] {
  checkStorable(event);
  return [
    event.id ?? webIds.uuidv7(),
    event.aggregateType,
    event.aggregateId,
    event.type,
    event.payload === undefined ? null : JSON.stringify(event.payload),
    event.version === undefined ? null : String(event.version),
    String(event.schemaVersion ?? 1),
    JSON.stringify(event.headers ?? {}),
    event.occurredAt ?? null,
    actor,
    String(createNonce()),
  ];
}
