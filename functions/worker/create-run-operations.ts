import { defined } from '../../shared/defined.ts';
import type { EventFeed, Sql } from '../../shared/ports.ts';
import { complete } from '../../shared/queue/leases/complete.ts';
import { decline } from '../../shared/queue/leases/decline.ts';
import { escalate } from '../../shared/queue/leases/escalate.ts';
import { fail } from '../../shared/queue/leases/fail.ts';
import { heartbeat } from '../../shared/queue/leases/heartbeat.ts';
import { snooze } from '../../shared/queue/leases/snooze.ts';
import type { RunOperations } from '../../shared/jobs/run-operations.ts';

/**
 * The reports that a running job sends to the database. After each one, the live feed learns that something changed.
 *
 * @param checkQueue the job's queue. A success that claims no next job asks whether it has more due jobs.
 */
export function createRunOperations(
  deps: {
    readonly sql: Sql;
    readonly feed: EventFeed;
  },
  checkQueue?: string,
): RunOperations {
  const { sql } = deps;
  const thenNotifyFeed = async <Outcome>(report: Promise<Outcome>): Promise<Outcome> => {
    const outcome = await report;
    deps.feed.changed();
    return outcome;
  };
  return {
    heartbeat: (input, options) => thenNotifyFeed(heartbeat(sql, input, options)),
    complete: (input, options) =>
      thenNotifyFeed(complete(sql, { ...input, ...defined({ checkQueue }) }, options)),
    fail: (input, options) => thenNotifyFeed(fail(sql, input, options)),
    decline: (input, options) => thenNotifyFeed(decline(sql, input, options)),
    escalate: (input, options) => thenNotifyFeed(escalate(sql, input, options)),
    snooze: (input, options) => thenNotifyFeed(snooze(sql, input, options)),
  };
}
