import { readJson, selectJson } from '../../../../shared/database/adapters.ts';
import type { Transaction } from '../../../../shared/database/adapters.ts';
import { newEventValues } from '../../../../shared/outbox/events.ts';
import type { NewEvent } from '../../../../shared/outbox/events.ts';

export interface AppendedEvent {
  readonly outcome: string;
  readonly eventId: string;
  readonly version: number;
  readonly createdAt: Date;
}

/** Appends one event in an open transaction, with the values that `publish` uses. */
export async function appendIn(
  transaction: Transaction,
  event: NewEvent,
  producer: { readonly actor: string },
): Promise<AppendedEvent> {
  const text =
    'select * from leasehold.append_event($1::uuid, $2, $3, $4, $5::jsonb, $6::bigint, $7::int, $8::jsonb, $9::timestamptz, $10, $11::int, $12::jsonb)';
  const [row] = readJson<
    Record<'outcome' | 'event_id' | 'created_at', string> & { version: number }
  >(await transaction.run(selectJson(text, newEventValues(event, producer.actor))));
  if (row === undefined) throw new Error('The database returned no row for the event.');
  return {
    outcome: row.outcome,
    eventId: row.event_id,
    version: row.version,
    createdAt: new Date(row.created_at),
  };
}
