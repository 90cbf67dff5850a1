import type pg from 'pg';
import type { Check, ReportBuilder } from './report.ts';
import { streamRows } from './rows.ts';

/**
 * Open waits of jobs that are due later than anything in the log, and that aren't listed to be woken. An operator may postpone a
 * job on purpose.
 */
const SLEEPING = `
  select t.job_id from leasehold.job_state s
  join leasehold.steps t on t.job_id = s.job_id and s.waits_for <> '' and (t.name = s.waits_for or t.state = 'open')
  where s.lane in (1, 2, 3, 4, 9) and s.run_at > (select max(at) + interval '1 hour' from leasehold.job_events)
    and not exists (select from leasehold.job_events e where e.job_id = s.job_id and e.type = 'edited')
    and not exists (select from leasehold.jobs_to_wake w where w.job_id = s.job_id)`;

/** Each query returns the jobs that break a rule. None calls a routine, because the routine may be the broken part. */
export const STEP_CHECKS: readonly Check[] = [
  [
    'waits_end',
    'sleeps although its signal has arrived',
    `${SLEEPING} and exists (
       select from leasehold.signals g where g.job_id = t.job_id and not g.taken and t.options -> 'signals' ? g.name)`,
  ],
  [
    'waits_end',
    'sleeps although its children have ended',
    `${SLEEPING} and t.kind in ('join', 'question')
     and not exists (
       select from leasehold.children c join leasehold.job_state child on child.job_id = c.awaited_id
       where c.parent_id = t.job_id and c.step_id = coalesce((t.options -> 'spawn')::bigint, t.id)
         and c.state <> 'duplicate' and (child.lane <> 8 or t.options ->> 'on_dead_child' = 'wait'))`,
  ],
  [
    'steps_stay',
    'has outcomes without a position of their own',
    `select t.job_id from leasehold.steps t where t.state in ('done', 'failed') or t.kind = 'loop' group by t.job_id
     having count(*) <> count(distinct t.position)`,
  ],
  [
    'signals_once',
    'has received more signals than it has taken',
    `select t.job_id from leasehold.steps t where t.kind = 'signal' and t.result is not null group by t.job_id
     having count(*) > (select count(*) from leasehold.signals g where g.job_id = t.job_id and g.taken)`,
  ],
  [
    // A person adds a rerun, and a rollback adds the question about a pivot.
    'children_match',
    'was not added in one commit with a step of its parent',
    `select j.id as job_id from leasehold.jobs j
     join leasehold.jobs parent on parent.id::text = j.origin ->> 'parent_id'
     join leasehold.job_events c on c.job_id = j.id and c.type = 'created'
     where j.origin ? 'parent_id' and c.details -> 'rerun_of' is null and (j.type, c.actor) <> ('leasehold.question', 'leasehold') and not exists (
       select from leasehold.job_events e where e.job_id = parent.id and e.type = 'step' and e.xact_id = c.xact_id)`,
  ],
  [
    'children_match',
    'has other children than its step lists',
    `select t.job_id from leasehold.steps t
     where case t.kind when 'spawn' then t.result::jsonb end <> (
       select coalesce(jsonb_agg(c.child_id order by c.position), '[]') from leasehold.children c
       where c.parent_id = t.job_id and c.step_id = t.id)`,
  ],
  [
    'children_match',
    'has another state than its parent has recorded',
    `select c.child_id as job_id from leasehold.children c
     left join leasehold.job_state s on s.job_id = c.awaited_id
     left join leasehold.finished_jobs f on f.job_id = c.awaited_id
     where c.awaited_id is not null and c.state <> 'duplicate' and case
       when s.job_id is not null then c.state <> case s.lane when 8 then 'dead' else 'open' end
       else c.state in ('open', 'dead') or c.state <> f.state end`,
  ],
  [
    'children_match',
    'has continued before its last child ended',
    `select t.job_id from leasehold.steps t
     where t.state = 'done' and case t.kind when 'join' then t.result::jsonb end @> '[{"state": "open"}]'`,
  ],
  [
    'questions',
    'is a question, but a worker has claimed it',
    `select e.job_id from leasehold.jobs j join leasehold.job_events e on e.job_id = j.id
     where j.type = 'leasehold.question' and e.type = 'claimed' and e.details ->> 'lane' is null`,
  ],
];

/**
 * Checks waits, signals, children and questions.
 *
 * @param stepEffects see `HistoryOptions`
 */
export async function checkSteps(
  client: pg.ClientBase,
  report: ReportBuilder,
  stepEffects: string | undefined,
): Promise<void> {
  const checks = [...STEP_CHECKS];
  if (stepEffects !== undefined) {
    checks.push([
      'effects_once',
      'has not written the rows of a step once per record of that step',
      `select x.job_id from (${stepEffects}) x group by x.job_id, x.name having count(*) <> (
         select count(*) from leasehold.job_events e
         where e.job_id = x.job_id and e.details @> jsonb_build_object('name', x.name, 'state', 'done'))`,
    ]);
  }
  for (const [rule, text, query] of checks) {
    for await (const row of streamRows<{ job_id: string }>(client, query)) {
      report.fault(rule, row.job_id, text);
    }
  }
}
