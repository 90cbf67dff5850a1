/** Checks for producers whose events never reach the jobs that listen to them. */
import type { Query } from './database.ts';
import { ok, warn } from './finding.ts';
import type { Finding } from './finding.ts';

const CHECK = 'database.events';

export async function checkEvents(query: Query): Promise<Finding> {
  const rows = await query<{ type: string }>('select type from leasehold.unheard_event_types()');
  if (rows.length === 0) return ok(CHECK, 'no event that jobs listen to was only appended');
  return warn(
    CHECK,
    `jobs listen to these events, but they were only appended to the outbox, which starts, wakes and cancels nothing: ${rows.map(({ type }) => type).join(', ')}`,
    'Publish them with POST /v1/events or leasehold.publish_event. If the producer adds the jobs itself, remove its own enqueue when you switch, or each job runs twice.',
  );
}
