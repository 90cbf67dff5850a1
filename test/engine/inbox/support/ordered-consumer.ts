import { randomUUID } from 'node:crypto';
import type pg from 'pg';
import { uuidv7 } from 'uuidv7';

import type { Transaction } from '../../../../shared/database/adapters.ts';
import { processOnceIn } from '../../../../shared/inbox/inbox.ts';
import type { OrderedConsumer } from '../../../../shared/inbox/inbox.ts';
import { pgTransaction } from '../../../support/pg-transaction.ts';

/** The events that these tests send to the consumer. */
export interface OrderEvent {
  readonly id: string;
  readonly aggregateType: string;
  readonly aggregateId: string;
  readonly version: number;
}

/** A pool in which each statement is its own transaction. */
function poolConnection(pool: pg.Pool): Transaction {
  return { run: ({ text, values }) => pool.query(text, [...values]) };
}

/** The table of the consumer. It stores what was applied, in the order of the commits. */
export async function createApplied(pool: pg.Pool): Promise<void> {
  await pool.query(
    `create table applied (
       at bigint generated always as identity, consumer text, aggregate text, version int, event_id text
     )`,
  );
}

export async function appliedVersions(
  pool: pg.Pool,
  { consumer, aggregate }: { readonly consumer: string; readonly aggregate: string },
): Promise<number[]> {
  const { rows } = await pool.query<{ version: number }>(
    'select version from applied where consumer = $1 and aggregate = $2 order by at',
    [consumer, aggregate],
  );
  return rows.map(({ version }) => version);
}

/** A strict consumer. Its effect is a row in `applied`. */
export function orderedConsumer(
  pool: pg.Pool,
  overrides: Partial<OrderedConsumer<OrderEvent>> = {},
): OrderedConsumer<OrderEvent> {
  const consumer = overrides.consumer ?? randomUUID();
  const sender = overrides.sender ?? 'shop';
  return {
    consumer,
    sender,
    connection: poolConnection(pool),
    apply: async (event) => {
      const client = await pool.connect();
      try {
        await client.query('begin');
        const end = await processOnceIn(
          pgTransaction(client),
          { consumer, sender, event, policy: 'strict' },
          async () => {
            await client.query(
              'insert into applied (consumer, aggregate, version, event_id) values ($1, $2, $3, $4)',
              [consumer, event.aggregateId, event.version, event.id],
            );
          },
        );
        await client.query('commit');
        return end;
      } catch (error) {
        await client.query('rollback');
        throw error;
      } finally {
        client.release();
      }
    },
    ...overrides,
  };
}

/** Events 1 to `count` of one aggregate, in order. */
export function orderEvents(count: number, aggregateId: string = randomUUID()): OrderEvent[] {
  return Array.from({ length: count }, (_, at) => ({
    id: uuidv7(),
    aggregateType: 'order',
    aggregateId,
    version: at + 1,
  }));
}
