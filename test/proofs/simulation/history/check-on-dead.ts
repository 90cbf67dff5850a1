import type pg from 'pg';
import type { Check, ReportBuilder } from './report.ts';
import { streamRows } from './rows.ts';

/** The `onDead` jobs, with the job that they name and the commit that added them. */
const ADDED = `
  select o.*, (o.origin #>> '{dead_job,id}')::uuid as dead_id, c.xact_id from leasehold.jobs o
  join leasehold.job_events c on c.job_id = o.id and c.type = 'created'
  where o.type like '%.onDead'`;

/** Each query returns the jobs that break a rule. They assume that the declarations are older than the deaths. */
const CHECKS: readonly Check[] = [
  [
    'on_dead_once',
    'has not got exactly one onDead job in the commit of a death',
    `select e.job_id from leasehold.queues q
     join leasehold.jobs j on j.queue = q.name and q.declared -> ('on_dead:' || j.type) = 'true'
     join leasehold.job_events e on e.job_id = j.id and e.type = 'dead'
     left join (${ADDED}) o on o.dead_id = j.id and o.xact_id = e.xact_id
     group by e.job_id, e.id having count(o.id) <> 1`,
  ],
  [
    'on_dead_once',
    'was added without the death of a job that has an onDead',
    `select o.id as job_id from (${ADDED}) o
     join leasehold.jobs j on j.id = o.dead_id
     join leasehold.queues q on q.name = j.queue
     where q.declared -> ('on_dead:' || j.type) is distinct from 'true' or not exists (
       select from leasehold.job_events e where e.job_id = j.id and e.type = 'dead' and e.xact_id = o.xact_id)`,
  ],
  [
    'on_dead_is_free',
    'has a key or a parent, or runs for another onDead job',
    `select o.id as job_id from (${ADDED}) o
     where num_nonnulls(o.ordering_key, o.dedup_key) > 0 or o.origin ? 'parent_id' or o.type like '%.onDead.onDead'`,
  ],
];

/** Checks that deaths and `onDead` jobs match. */
export async function checkOnDead(client: pg.ClientBase, report: ReportBuilder): Promise<void> {
  for (const [rule, text, query] of CHECKS) {
    for await (const row of streamRows<{ job_id: string }>(client, query)) {
      report.fault(rule, row.job_id, text);
    }
  }
}
