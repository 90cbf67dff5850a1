/** The rules of unique keys, debounce and expiry. Each is a query for the jobs that break it. */
import type pg from 'pg';

import type { Check, ReportBuilder } from './report.ts';
import { streamRows } from './rows.ts';

const EXPIRES_AT = `j.run_at + j.expires_in_seconds * interval '1 second'`;
const earlier = (types: string): string =>
  `exists (select from leasehold.job_events p where p.job_id = j.id and p.id < e.id and p.type in (${types}))`;
const HAS_STEPS = `exists (select from leasehold.steps t where t.job_id = j.id)`;
/** A step that only waits for a retry or a limit has done nothing yet. */
const HAS_PROGRESS = `exists (select from leasehold.steps t where t.job_id = j.id and t.state <> 'retrying')`;

export const KEY_OPTION_CHECKS: readonly Check[] = [
  [
    'unique_key',
    'has the unique key of another job',
    `select max(id::text) as id from leasehold.jobs where unique_key is not null group by queue, type, unique_key having count(*) > 1`,
  ],
  [
    // A batch adds up to a millisecond. The history does not show a delay, so it must have no debounced job with one.
    'debounce',
    'is due after its longest wait',
    `select id from leasehold.jobs where run_at > greatest(debounce_until, created_at) + interval '1 ms' and debounce_until is not null`,
  ],
  [
    'debounce',
    'may wait longer than the job that it has replaced',
    `select n.id from leasehold.job_events e
     join leasehold.jobs j on j.id = e.job_id
     join leasehold.jobs n on n.id::text = e.details ->> 'by'
     where e.type = 'cancelled' and e.fencing_token = 0 and n.debounce_until > j.debounce_until`,
  ],
  [
    // A claim checks the time, and reads the clock again for the lease.
    'expiry',
    'has started after its expiry',
    `select j.id from leasehold.jobs j join leasehold.job_events e on e.job_id = j.id
     where e.type = 'claimed' and e.details is null and e.at > ${EXPIRES_AT} + interval '250 ms'
       and not ${earlier(`'retried', 'edited'`)} and not (${earlier(`'claimed'`)} and ${HAS_STEPS})`,
  ],
  [
    // A job may expire early only if its next attempt is put off.
    'expiry',
    'has expired early, or with steps',
    `select j.id from leasehold.jobs j join leasehold.job_events e on e.job_id = j.id
     where e.type = 'cancelled' and e.actor = 'leasehold' and e.details ->> 'reason' = 'expired'
       and (j.expires_in_seconds is null or ${HAS_PROGRESS} or ${earlier(`'retried'`)}
         or e.at < ${EXPIRES_AT} and e.fencing_token = 0 and j.ordering_key is null and j.dedup_key is null)`,
  ],
];

export async function checkKeyOptions(client: pg.ClientBase, report: ReportBuilder): Promise<void> {
  for (const [rule, text, query] of KEY_OPTION_CHECKS) {
    for await (const { id } of streamRows<{ id: string }>(client, query))
      report.fault(rule, id, text);
  }
}
