import { uuidv7 } from 'uuidv7';

import { callRow } from '../../../../shared/database/call-sql.ts';
import type { Columns } from '../../../../shared/database/call-sql.ts';
import type { Sql } from '../../../../shared/lib/ports.ts';
import { claimEvents } from '../../../../shared/outbox/relay.ts';
import type { ClaimedEvents, EventClaim, PublishResult } from '../../../../shared/outbox/relay.ts';

/** Claims one shard. Defaults: relay `relay-a`, 30 seconds, up to 100 events. */
export async function claim(
  sql: Sql,
  input: Partial<EventClaim> = {},
): Promise<ClaimedEvents | undefined> {
  const defaults = { owner: 'relay-a', claim_id: uuidv7(), lease_seconds: 30, limit: 100 };
  return await claimEvents(sql, { ...defaults, ...input });
}

/** Like `claim`, but fails the test when there are no events to publish. */
export async function claimed(...input: Parameters<typeof claim>): Promise<ClaimedEvents> {
  const batch = await claim(...input);
  if (batch === undefined) throw new Error('nothing was claimed');
  return batch;
}

export function allPublished({ events }: ClaimedEvents): PublishResult[] {
  return events.map(({ id }) => ({ id, outcome: 'published' }));
}

/** Acknowledges with three attempts per event. */
export async function acknowledge(
  sql: Sql,
  { lease }: ClaimedEvents,
  results: readonly PublishResult[],
  more = false,
): Promise<Columns<'acknowledge_events'>> {
  return await callRow(sql, 'acknowledge_events', {
    ...lease,
    results,
    more,
    lease_seconds: 30,
    max_attempts: 3,
  });
}
