/**
 * The inbox makes a consumer idempotent. Each event is applied once, even if the sender delivers it several times.
 *
 * `accept_event` records the event in `inbox_events` as part of the consumer's transaction. The record and the consumer's changes
 * therefore commit atomically, and a redelivery is detected as a duplicate. There are three ways to use the inbox:
 *
 * - `processOnceIn` records the event in an open transaction, and then runs the consumer's changes.
 * - `processListOnce` is for drivers that send a transaction as a list of statements. If the event is a duplicate, the first
 *   statement fails and Postgres aborts the transaction.
 * - `processInOrder` applies an aggregate's events in version order. An event that arrives too early waits in `inbox_parked`.
 *
 * A rollback can't undo external side effects, such as sending an email, so the consumer should enqueue a job for those.
 *
 * receive.ts parses an event from a request. functions/inbox.ts contains the public functions, which take the app's database
 * client.
 */
import { readJson, selectJson } from '../database/adapters.ts';
import type { Statement, Transaction } from '../database/adapters.ts';
import { errorWithState, readErrorFact, toArgumentError } from '../database/errors.ts';
import { LeaseholdError } from '../lib/errors.ts';

/**
 * How a consumer handles event versions. A given consumer must always use the same policy.
 *
 * - `any`: applies every event once, in any order.
 * - `apply-newer-only`: skips an event if a newer version has already been applied.
 * - `strict`: applies all versions in order, and rejects an event when an earlier one is missing.
 */
export type InboxPolicy = 'any' | 'apply-newer-only' | 'strict';

/** The event fields that the inbox needs. Events from an outbox include all of them. */
export interface DeliveredEvent {
  /** 1 to 200 characters, unique per sender. */
  readonly id: string;
  /** `aggregateType`, `aggregateId` and `version` are required unless the policy is `any`. */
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

/** The delivery of an event to a consumer. */
export interface Receipt {
  /** The consumer's name, 1 to 128 characters. Events are deduplicated separately for each consumer. */
  readonly consumer: string;
  readonly event: DeliveredEvent;
  /** How the consumer handles event versions. Default: `any`. */
  readonly policy?: InboxPolicy | undefined;
  /**
   * A fixed name for the service that sent the event, such as `shop-eu`, in 1 to 200 characters. Ids and versions are only unique
   * per sender, so without it, one shop's order 42 would make another shop's order 42 look `stale`.
   *
   * Write the name in the endpoint that only this sender calls. Behind a broker, name the topic's producer. Don't derive it from
   * the event, which could claim any name, or from the signing key, because a new name forgets which events were applied.
   */
  readonly sender: string;
}

export type ProcessOutcome<Value> =
  { readonly outcome: 'applied'; readonly value: Value } | NotApplied;

/** The reason that an event wasn't applied. */
type NotApplied =
  /** The event was already applied or skipped. Acknowledge the delivery. */
  | { readonly outcome: 'duplicate' }
  /** A newer version was already applied. Acknowledge the delivery. */
  | { readonly outcome: 'stale' }
  /**
   * An earlier version is missing, and the policy is `strict`. Nothing was recorded, so store the event for later or reject the
   * delivery.
   */
  | { readonly outcome: 'gap'; readonly expectedVersion: number };

/**
 * Records an event in an open transaction, and runs `effects` only if the event is new. If two deliveries of the same event are
 * processed concurrently, the second waits for the first one's transaction to end.
 *
 * @throws any error from the driver or `effects`. The caller must then roll back, so that a redelivery can be applied
 */
export async function processOnceIn<Value>(
  transaction: Transaction,
  receipt: Receipt,
  effects: () => PromiseLike<Value> | Value,
): Promise<ProcessOutcome<Value>> {
  const result = await run(transaction, acceptStatement(receipt, { raise: false }));
  const [row] = readJson<{ outcome: string; expected_version: number }>(result);
  const outcome = row?.outcome;
  if (outcome === 'accepted') return { outcome: 'applied', value: await effects() };
  if (outcome === 'duplicate' || outcome === 'stale') return { outcome };
  if (row === undefined || outcome !== 'gap') {
    throw new LeaseholdError('database_error', 'The database returned no outcome for the event.');
  }
  return { outcome, expectedVersion: row.expected_version };
}

/**
 * Like `processOnceIn`, but for drivers that send a transaction as a list, and so can't check the outcome between statements.
 *
 * @param send runs the given statement first, then the consumer's changes, in one transaction. Resolves after the commit
 */
export async function processListOnce<Value>(
  receipt: Receipt,
  send: (accept: Statement) => PromiseLike<Value>,
): Promise<ProcessOutcome<Value>> {
  try {
    return { outcome: 'applied', value: await send(acceptStatement(receipt, { raise: true })) };
  } catch (thrown) {
    const result = parseNotApplied(thrown);
    if (result === undefined) throw explainConflict(thrown);
    return result;
  }
}

async function run(transaction: Transaction, statement: Statement): Promise<unknown> {
  try {
    return await transaction.run(statement);
  } catch (thrown) {
    throw explainConflict(thrown);
  }
}

/** The SQLSTATE for a new event with a version that another event has used. */
const REUSED_VERSION = 'LH011';

/** Gives that error a `code`, whichever library has reported it. */
function explainConflict(thrown: unknown): unknown {
  const raised = errorWithState(thrown, REUSED_VERSION);
  if (raised === undefined || thrown instanceof LeaseholdError) return thrown;
  return toArgumentError('version_conflict', raised, { cause: thrown, sqlState: REUSED_VERSION });
}

/** The SQLSTATE that `leasehold.accept_event` raises if `p_raise` is set. */
const NOT_APPLIED = 'LH006';

function parseNotApplied(thrown: unknown): NotApplied | undefined {
  const error = errorWithState(thrown, NOT_APPLIED);
  if (error === undefined) return undefined;
  const outcome = readErrorFact(error, 'outcome');
  const version = readErrorFact(error, 'expected_version');
  if (outcome === 'duplicate' || outcome === 'stale') return { outcome };
  return outcome === 'gap' ? { outcome, expectedVersion: Number(version) } : undefined;
}

/**
 * Builds the `accept_event` call. If `raise` is set, any outcome other than `accepted` raises `NOT_APPLIED`, which rolls back the
 * transaction.
 */
function acceptStatement(
  { consumer, event, policy = 'any', sender }: Receipt,
  { raise }: { readonly raise: boolean },
): Statement {
  const text =
    'select * from leasehold.accept_event($1, $2, $3, $4, $5::bigint, $6, $7::boolean, $8)';
  return selectJson(text, [
    consumer,
    event.id,
    event.aggregateType ?? null,
    event.aggregateId ?? null,
    event.version === undefined ? null : String(event.version),
    policy,
    String(raise),
    sender,
  ]);
}

export interface OrderedConsumer<Event> extends Pick<Receipt, 'consumer' | 'sender'> {
  /** Runs single statements, each in its own transaction. */
  readonly connection: Transaction;
  /** Applies the event once for this consumer and sender, using the `strict` policy. Resolves after the commit. */
  apply(event: Event): Promise<ProcessOutcome<unknown>>;
}

export type OrderedOutcome =
  | { readonly outcome: 'applied' | 'duplicate' | 'stale' }
  /** The event is stored in the database until `missingVersion` arrives. */
  | { readonly outcome: 'parked'; readonly missingVersion: number };

/**
 * Applies an event, or parks it (stores it for later) if an earlier version is missing. Then applies any parked events that are
 * now next in line. If `apply` throws, the next delivery picks up where this one left off.
 */
export async function processInOrder<Event extends OrderedEvent>(
  consumer: OrderedConsumer<Event>,
  event: Event,
): Promise<OrderedOutcome> {
  for (;;) {
    const { outcome } = await consumer.apply(event);
    if (outcome !== 'gap') {
      await applyParked(consumer, event);
      return { outcome };
    }
    const missing = await park(consumer, event);
    if (missing === undefined) continue; // The missing event was applied in the meantime.
    const applied = await applyParked(consumer, event);
    if (applied.has(event.version)) return { outcome: 'applied' };
    return { outcome: 'parked', missingVersion: Math.max(missing, Math.max(...applied) + 1) };
  }
}

/**
 * Applies the stored events that arrived too early, in version order, and stops at the first missing version. Returns the
 * versions that it applied.
 */
async function applyParked<Event extends OrderedEvent>(
  { connection, consumer, sender, apply }: OrderedConsumer<Event>,
  { aggregateType, aggregateId }: Event,
): Promise<Set<number>> {
  const applied = new Set<number>();
  const text = 'select event from leasehold.parked_event($1, $2, $3, $4)';
  const next = selectJson(text, [consumer, aggregateType, aggregateId, sender]);
  for (;;) {
    const event = readJson<{ event: Event }>(await connection.run(next))[0]?.event; // stored by `park`
    if (event === undefined) return applied;
    if (applied.has(event.version) || (await apply(event)).outcome === 'gap') return applied;
    applied.add(event.version);
  }
}

/**
 * Stores an out-of-order event (up to 4 MiB of JSON). Returns the first missing version, or undefined if the gap has since been
 * filled.
 */
async function park<Event extends OrderedEvent>(
  { connection, consumer, sender }: OrderedConsumer<Event>,
  event: Event,
): Promise<number | undefined> {
  const text = 'select leasehold.park_event($1, $2, $3, $4, $5::bigint, $6::jsonb, $7) as missing';
  const statement = selectJson(text, [
    consumer,
    event.id,
    event.aggregateType,
    event.aggregateId,
    String(event.version),
    JSON.stringify(event),
    sender,
  ]);
  const [row] = readJson<{ missing: number | null }>(await run(connection, statement));
  return row?.missing ?? undefined;
}
