/**
 * The inbox makes a consumer idempotent: it applies each event once, although the sender delivers it at least once.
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
 * receive.ts reads an event from a request. functions/inbox.ts has the public functions, for the drivers that apps use.
 */
import { errorWithState, readJson, selectJson } from '../database/adapters.ts';
import type { Statement, Transaction } from '../database/adapters.ts';
import { LeaseholdError } from '../lib/errors.ts';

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
 * Records an event in an open transaction, and runs `effects` only if it is new. If the same event is delivered twice at the same
 * time, the second call waits for the first transaction.
 *
 * @throws the error of the driver or of `effects`. The transaction must then roll back, so that the event can come again
 */
export async function processOnceIn<Value>(
  transaction: Transaction,
  receipt: Receipt,
  effects: () => PromiseLike<Value> | Value,
): Promise<ProcessOutcome<Value>> {
  const result = await transaction.run(acceptStatement(receipt, { raise: false }));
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
 * The same for drivers that send a transaction as one list, and so cannot check the outcome in between.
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
    if (result === undefined) throw thrown;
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

/** With `raise`, every outcome except `accepted` raises `NOT_APPLIED`, and the whole transaction rolls back. */
function acceptStatement(
  { consumer, event, policy = 'any', sender = '' }: Receipt,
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
  /** Applies the event once, with the policy `strict` and this consumer and sender. Resolves after the commit. */
  apply(event: Event): Promise<ProcessOutcome<unknown>>;
}

export type OrderedOutcome =
  | { readonly outcome: 'applied' | 'duplicate' | 'stale' }
  /** The event is parked in the database until this version arrives. */
  | { readonly outcome: 'parked'; readonly missingVersion: number };

/**
 * Applies an event, or parks it if an earlier version is missing. Then applies the parked events that come next. If `apply`
 * throws, the next delivery continues where this one ended.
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
    if (missing === undefined) continue; // The missing event was applied in between.
    const applied = await applyParked(consumer, event);
    if (applied.has(event.version)) return { outcome: 'applied' };
    return { outcome: 'parked', missingVersion: Math.max(missing, Math.max(...applied) + 1) };
  }
}

/** Applies the parked events that come next, one after another. Returns their versions. */
async function applyParked<Event extends OrderedEvent>(
  { connection, consumer, sender = '', apply }: OrderedConsumer<Event>,
  { aggregateType, aggregateId }: Event,
): Promise<Set<number>> {
  const applied = new Set<number>();
  const text = 'select event from leasehold.parked_event($1, $2, $3, $4)';
  const next = selectJson(text, [consumer, aggregateType, aggregateId, sender]);
  for (;;) {
    const event = readJson<{ event: Event }>(await connection.run(next))[0]?.event; // as this consumer parked it
    if (event === undefined) return applied;
    if (applied.has(event.version) || (await apply(event)).outcome === 'gap') return applied;
    applied.add(event.version);
  }
}

/** Stores an early event, up to 4 MiB as JSON. Returns the first missing version, or undefined if none is missing any more. */
async function park<Event extends OrderedEvent>(
  { connection, consumer, sender = '' }: OrderedConsumer<Event>,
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
  const [row] = readJson<{ missing: number | null }>(await connection.run(statement));
  return row?.missing ?? undefined;
}
