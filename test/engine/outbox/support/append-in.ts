import { resultRows } from '../../../../shared/database/adapters.ts';
import type { Transaction } from '../../../../shared/database/adapters.ts';
import { appendStatement } from '../../../../shared/transaction/transaction.ts';
import type { NewEvent } from '../../../../shared/outbox/events.ts';

export interface AppendedEvent {
  readonly outcome: string;
  readonly eventId: string;
  readonly version: number;
  readonly createdAt: Date;
}

/** Appends one event in an open transaction, with the statement that `publish` uses. */
export async function appendIn(
  transaction: Transaction,
  event: NewEvent,
  producer: { readonly actor: string },
): Promise<AppendedEvent> {
  const result = await transaction.run(appendStatement(event, producer));
  const [row] = resultRows(result, ['outcome', 'event_id', 'version', 'created_at']);
  if (row === undefined) throw new Error('The database returned no row for the event.');
  return {
    outcome: row.text('outcome'),
    eventId: row.text('event_id'),
    version: row.integer('version'),
    createdAt: row.time('created_at'),
  };
}
