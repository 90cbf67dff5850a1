/**
 * The inbox applies each event of another service once, although the sender delivers it at least once.
 *
 * `accept_event` records the event in `inbox_events`, in the consumer's own transaction. So the record and the consumer's
 * changes commit together or not at all, and a repeated delivery finds the record. There are three ways to use it:
 *
 * - `processOnceIn`: in an open transaction. It records the event, and then runs the consumer's changes.
 * - `processListOnce`: for drivers that send a transaction as one list. For a duplicate, the first statement fails, and
 *   Postgres rolls back the rest.
 * - `processInOrder`: applies the versions of an aggregate in order. An event that comes too early waits in `inbox_parked`.
 *
 * A transaction cannot undo effects outside the database, such as an email. The consumer adds a job for those.
 *
 * receive.ts reads an event from a request. functions/inbox.ts wraps both files for the drivers that apps use.
 */
import { errorWithState, resultRows } from '../database/transaction.ts';
import type { Statement, Transaction } from '../database/transaction.ts';
import { LeaseholdError } from '../lib/errors.ts';
import type { JsonObject } from '../lib/json.ts';

/**
 * How a consumer handles versions. Each consumer must always use the same policy.
 *
 * - `any`: applies every event once, in any order.
 * - `apply-newer-only`: skips an event that is older than one that was applied.
 * - `strict`: applies all versions in order, and rejects an event when an earlier one is missing.
 */
export type InboxPolicy = 'any' | 'apply-newer-only' | 'strict';

/** The fields of an event that the inbox needs. Events of an outbox have all of them. */
export interface DeliveredEvent {
  /** 1 to 200 characters, unique per sender. */
  readonly id: string;
  /** Aggregate and version are required, except with the policy `any`. */
  readonly aggregateType?: string | undefined;
  readonly aggregateId?: string | undefined;
  readonly version?: number | undefined;
}

/** An event with its aggregate and version. */
export interface OrderedEvent extends DeliveredEvent {
  readonly aggregateType: string;
  readonly aggregateId: string;
  readonly version: number;
}

/** One event that was delivered to one consumer. */
export interface Receipt {
  /** The name of the consumer, 1 to 128 characters. Each consumer applies each event once. */
  readonly consumer: string;
  readonly event: DeliveredEvent;
  /** Default `any`. */
  readonly policy?: InboxPolicy | undefined;
  /**
   * Who sent the event, up to 200 characters. Take it from the credential, not from the event itself. Two senders can use
   * the same ids and aggregates. Default: empty, for a consumer with only one sender.
   */
  readonly sender?: string | undefined;
}

export type ProcessOutcome<Value> =
  { readonly outcome: 'applied'; readonly value: Value } | NotApplied;

/** Why an event must not be applied now. */
type NotApplied =
  /** It was applied or skipped before. Acknowledge it. */
  | { readonly outcome: 'duplicate' }
  /** A newer version was applied. Acknowledge it. */
  | { readonly outcome: 'stale' }
  /** Policy `strict`: an earlier version is missing. Nothing was recorded. Park the event or reject the delivery. */
  | { readonly outcome: 'gap'; readonly expectedVersion: number };

/**
 * Applies an event once, in your own transaction. `effects` runs only if the event is new. Its changes and the
 * record of the event are committed together or not at all. Acknowledge the delivery after the commit, not before.
 *
 * @param effects makes your changes. If it throws, do not catch the error: the transaction must roll back, and the event is
 * delivered again
 * @example
 * const end = await createOpener(db)((tx, transaction) =>
 *   processOnceIn(transaction, { consumer: 'inventory', event, policy: 'strict' }, () =>
 *     tx.update(stock).set({ reserved: quantity }).where(eq(stock.sku, sku)),
 *   ),
 * );
 * message.ack();
 */
export async function processOnceIn<Value>(
  transaction: Transaction,
  receipt: Receipt,
  effects: () => PromiseLike<Value> | Value,
): Promise<ProcessOutcome<Value>> {
  const result = await acceptIn(transaction, receipt);
  return result.outcome === 'accepted' ? { outcome: 'applied', value: await effects() } : result;
}

/**
 * Applies an event once, for drivers that send a transaction as one list. The first statement records the event,
 * and the others are your changes. For a duplicate, the first statement fails, your changes are rolled back, and the
 * outcome is `duplicate`. Acknowledge the delivery after every outcome except `gap`.
 *
 * @param send runs the given statement first, then your changes, in one transaction. Resolves after the commit
 * @param options.counting a connection to count duplicates. It runs one statement after the rollback
 * @throws any other error of the list. Do not acknowledge the delivery then. It is safe to deliver the event again, or to call
 * this again after a lost response
 * @example
 * await processListOnce({ consumer: 'inventory', event, policy: 'apply-newer-only' }, (accept) =>
 *   sql.transaction([sql.query(accept.text, [...accept.values]), sql`update stock set reserved = reserved + ${quantity} where sku = ${sku}`]),
 * );
 */
export async function processListOnce<Value>(
  receipt: Receipt,
  send: (accept: Statement) => PromiseLike<Value>,
  { counting }: { readonly counting?: Transaction } = {},
): Promise<ProcessOutcome<Value>> {
  try {
    return {
      outcome: 'applied',
      value: await send(acceptStatement(receipt, { raise: true })),
    };
  } catch (thrown) {
    const result = parseNotApplied(thrown);
    if (result === undefined) throw thrown;
    if (result.outcome === 'duplicate' && counting !== undefined) {
      await acceptIn(counting, receipt);
    }
    return result;
  }
}

/** The SQLSTATE that `leasehold.accept_event` raises with `p_raise`. The message begins with the outcome. */
const NOT_APPLIED = 'LH006';

function parseNotApplied(thrown: unknown): NotApplied | undefined {
  const error = errorWithState(thrown, NOT_APPLIED);
  if (error === undefined) return undefined;
  const [, outcome, version] =
    /\b(duplicate|stale|gap)\b(?:: version (\d+))?/.exec(getMessage(error)) ?? [];
  if (outcome === 'duplicate' || outcome === 'stale') return { outcome };
  return outcome === 'gap' ? { outcome, expectedVersion: Number(version) } : undefined;
}

/** Prisma has the message from Postgres in `originalMessage`. */
function getMessage(error: object): string {
  return ['message', 'originalMessage']
    .map((name): unknown => Reflect.get(error, name))
    .filter((text) => typeof text === 'string')
    .join(' ');
}

type AcceptOutcome = { readonly outcome: 'accepted' } | NotApplied;

/**
 * Records an event in your transaction and returns whether to apply it. If the same event is delivered twice at the same
 * time, the second call waits for the first transaction. `processOnceIn` calls this and then applies the event.
 *
 * @throws the error of the driver; the transaction is then aborted. The SQLSTATE is LH001 when the event breaks a rule, for
 * example with an id of more than 200 characters
 */
async function acceptIn(transaction: Transaction, receipt: Receipt): Promise<AcceptOutcome> {
  return readAccepted(await transaction.run(acceptStatement(receipt)));
}

/**
 * Creates only the statement of `acceptIn`. Run it first in its transaction.
 *
 * @param options.raise for transactions that are sent as one list, so that you cannot check the outcome in between. Every
 * outcome except `accepted` then raises SQLSTATE LH006, and the whole transaction rolls back
 */
function acceptStatement(
  { consumer, event, policy = 'any', sender = '' }: Receipt,
  { raise = false }: { readonly raise?: boolean } = {},
): Statement {
  return {
    text: `select outcome, coalesce(expected_version, 0) as expected_version from leasehold.accept_event($1::text, $2::text, $3::text, $4::text, $5::text::bigint, $6::text, $7::text::boolean, $8::text)`,
    values: [
      consumer,
      event.id,
      event.aggregateType ?? null,
      event.aggregateId ?? null,
      event.version === undefined ? null : String(event.version),
      policy,
      String(raise),
      sender,
    ],
  };
}

/**
 * Reads the result of `acceptStatement`.
 *
 * @param result the rows from the driver, or its object with `rows`
 * @throws {LeaseholdError} `database_error` when it is the result of another statement
 */
function readAccepted(result: unknown): AcceptOutcome {
  const [row] = resultRows(result, ['outcome', 'expected_version']);
  const outcome = row?.text('outcome');
  if (outcome === 'accepted' || outcome === 'duplicate' || outcome === 'stale') return { outcome };
  if (row === undefined || outcome !== 'gap') {
    throw new LeaseholdError('database_error', 'The database returned no outcome for the event.');
  }
  return { outcome, expectedVersion: row.integer('expected_version') };
}

export interface OrderedConsumer<Event extends OrderedEvent> {
  readonly consumer: string;
  readonly sender?: string | undefined;
  /** Runs single statements, each in its own transaction. */
  readonly connection: Transaction;
  /**
   * Calls `processOnceIn` or `processListOnce` with the policy `strict` and this consumer and sender. Resolves after the
   * commit.
   */
  apply(event: Event): Promise<ProcessOutcome<unknown>>;
  readonly signal?: AbortSignal | undefined;
}

export type OrderedOutcome =
  | { readonly outcome: 'applied' | 'duplicate' | 'stale' }
  /** The event is parked in the database until this version arrives. */
  | { readonly outcome: 'parked'; readonly missingVersion: number };

/**
 * Applies events in the order of their versions, even if they arrive in another order. An event that comes too early is
 * parked in the database. When the missing events have been delivered and applied, the parked event follows.
 * Each event is applied once, in its own transaction.
 *
 * Acknowledge the delivery when this resolves: the event is then applied or parked.
 *
 * @param event must be storable as JSON
 * @throws the errors of `apply`. Do not acknowledge the delivery then: the next one continues where this one
 * ended
 * @example
 * await processInOrder({ consumer: 'inventory', connection, apply }, event);
 * message.ack();
 */
export async function processInOrder<Event extends OrderedEvent>(
  consumer: OrderedConsumer<Event>,
  event: Event,
): Promise<OrderedOutcome> {
  let missingVersion: number | undefined;
  let { outcome } = await consumer.apply(event);
  while (outcome === 'gap') {
    consumer.signal?.throwIfAborted();
    missingVersion = await parkIn(consumer.connection, toReceipt(consumer, event));
    if (missingVersion !== undefined) break;
    ({ outcome } = await consumer.apply(event)); // the missing event was applied in between
  }
  if (outcome !== 'gap') {
    await applyParked(consumer, event);
    return { outcome };
  }
  const next = missingVersion ?? event.version;
  const applied = await applyParked(consumer, event);
  return applied.has(event.version)
    ? { outcome: 'applied' }
    : {
        outcome: 'parked',
        missingVersion: Math.max(next, ...[...applied].map((version) => version + 1)),
      };
}

/** Applies the parked events that come next, one after another. Returns their versions. */
async function applyParked<Event extends OrderedEvent>(
  consumer: OrderedConsumer<Event>,
  { aggregateType, aggregateId }: OrderedEvent,
): Promise<Set<number>> {
  const aggregate = { ...consumer, aggregateType, aggregateId };
  const applied = new Set<number>();
  for (;;) {
    consumer.signal?.throwIfAborted();
    const parked = await nextParkedIn(consumer.connection, aggregate);
    if (parked === undefined) return applied;
    const event = parked as unknown as Event; // as this consumer parked it
    if (applied.has(event.version)) return applied;
    if ((await consumer.apply(event)).outcome === 'gap') return applied;
    applied.add(event.version);
  }
}

function toReceipt<Event extends OrderedEvent>(
  { consumer, sender }: OrderedConsumer<Event>,
  event: Event,
): Receipt & { readonly event: Event } {
  return { consumer, sender, event, policy: 'strict' };
}

/** Identifies one aggregate of one consumer. */
interface ConsumedAggregate {
  readonly consumer: string;
  readonly sender?: string | undefined;
  readonly aggregateType: string;
  readonly aggregateId: string;
}

/**
 * Stores an event that arrived before earlier events of its aggregate. After this, you can acknowledge the delivery.
 *
 * @param connection any connection, because the statement runs in its own transaction
 * @param receipt.event the whole event, up to 4 MiB as JSON. `nextParkedIn` returns it
 * @returns the first missing version. Undefined when none is missing any more: then apply the event now
 */
async function parkIn(
  connection: Transaction,
  { consumer, sender = '', event }: Receipt & { readonly event: OrderedEvent },
): Promise<number | undefined> {
  const result = await connection.run({
    text: `select coalesce(leasehold.park_event($1::text, $2::text, $3::text, $4::text, $5::text::bigint, $6::text::jsonb, $7::text), 0) as missing_version`,
    values: [
      consumer,
      event.id,
      event.aggregateType,
      event.aggregateId,
      String(event.version),
      JSON.stringify(event),
      sender,
    ],
  });
  return resultRows(result, ['missing_version'])[0]?.integer('missing_version') || undefined;
}

/**
 * Returns the parked event that can be applied next, as it was passed to `parkIn`. Undefined when there is none, or when an
 * earlier event is still missing. Accepting the event removes it from the parked ones.
 */
async function nextParkedIn(
  connection: Transaction,
  { consumer, sender = '', aggregateType, aggregateId }: ConsumedAggregate,
): Promise<JsonObject | undefined> {
  const result = await connection.run({
    text: `select event::text as event from leasehold.parked_event($1::text, $2::text, $3::text, $4::text)`,
    values: [consumer, aggregateType, aggregateId, sender],
  });
  const [row] = resultRows(result, ['event']);
  return row === undefined ? undefined : (JSON.parse(row.text('event')) as JsonObject);
}
