import { jetstream, type JsMsg } from '@nats-io/jetstream';
import type { NatsConnection } from '@nats-io/nats-core';
import type pg from 'pg';
import { isOrdered, processInOrder, readCloudEvent } from '../../../functions/package/inbox.ts';
import type {
  OrderedEvent,
  OrderedOutcome,
  ReceivedEvent,
} from '../../../functions/package/inbox.ts';
import type { NodeJobs } from '../../../functions/package/node.ts';
import type { defineReserveStock } from './reserve-stock.ts';

type OrderEvent = ReceivedEvent & OrderedEvent;

export interface ConsumeOrders {
  readonly connection: NatsConnection;
  readonly pool: pg.Pool;
  readonly jobs: NodeJobs;
  /** The job that is added for each event. */
  readonly reserveStock: ReturnType<typeof defineReserveStock>;
  /** The names of the stream and of its durable consumer. */
  readonly stream: string;
  readonly durable: string;
  /** The consumer's name in the inbox. */
  readonly consumer: string;
  readonly signal: AbortSignal;
  /** Called after an event was committed, now or earlier, and before it is acknowledged. */
  readonly committed?: (event: OrderEvent, end: OrderedOutcome) => Promise<void> | void;
  /** Called when an event could not be applied. The broker will deliver it again. */
  readonly failed?: (error: unknown) => void;
}

/** How many events the broker delivers in advance. */
const MAX_BUFFERED_EVENTS = 50;
const RETRY_AFTER_MS = 1000;

/**
 * Applies the events of a stream until the signal fires. Events of the same order run one after another, different orders run
 * side by side. An event is acknowledged after its commit. If this process dies in between, the broker delivers the event
 * again, and the inbox recognizes it.
 */
export async function consumeOrders(options: ConsumeOrders): Promise<void> {
  const { connection, stream, durable, signal } = options;
  const consumer = await jetstream(connection).consumers.get(stream, durable);
  const messages = await consumer.consume({ max_messages: MAX_BUFFERED_EVENTS });
  const stop = (): void => messages.stop();
  signal.addEventListener('abort', stop, { once: true });
  if (signal.aborted) stop();
  const lastRunOf = new Map<string, Promise<void>>();
  for await (const message of messages) {
    const event = read(message);
    if (event === undefined) {
      message.term('not an event with an aggregate and a version');
      continue;
    }
    const previous = lastRunOf.get(event.aggregateId) ?? Promise.resolve();
    const current = previous.then(() => handle(options, message, event));
    lastRunOf.set(event.aggregateId, current);
    void current.then(() => {
      if (lastRunOf.get(event.aggregateId) === current) lastRunOf.delete(event.aggregateId);
    });
  }
  await Promise.all(lastRunOf.values());
}

async function handle(options: ConsumeOrders, message: JsMsg, event: OrderEvent): Promise<void> {
  const { pool, jobs, reserveStock, consumer } = options;
  try {
    // An order cannot change before it is placed. So the inbox adds its jobs in order, and their ordering key keeps that order.
    const receipt = { consumer, sender: 'orders', event, jobs };
    const end = await processInOrder(pool, receipt, async (tx, next) => {
      const { type, aggregateId, schemaVersion, payload } = next;
      const input = { type, aggregateId, schemaVersion, payload };
      await jobs.enqueue(reserveStock, input, { tx, orderingKey: aggregateId });
    });
    await options.committed?.(event, end);
    message.ack();
  } catch (error) {
    options.failed?.(error);
    message.nak(RETRY_AFTER_MS);
  }
}

function read(message: JsMsg): OrderEvent | undefined {
  const { headers } = message;
  const read = readCloudEvent({
    header: (name) => (headers?.has(name) ? headers.get(name) : undefined),
    body: message.string(),
  });
  return read.outcome === 'event' && isOrdered(read.event) ? read.event : undefined;
}
