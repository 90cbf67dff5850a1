import type { HistoryRule } from './report.ts';

/**
 * Ways to break the history that check-history.test.ts creates: the rule that should fail, what is broken, and the
 * SQL that breaks it. `$done` and similar names stand for the ids of its jobs.
 */
export const BROKEN: readonly (readonly [rule: HistoryRule, what: string, sql: string])[] = [
  [
    'unique_key',
    'two jobs with one key',
    `drop index leasehold.jobs_unique_key; update leasehold.jobs set unique_key = 'u' where id in ('$done', '$waiting')`,
  ],
  [
    'debounce',
    'a job that is due after its longest wait',
    `update leasehold.jobs set debounce_until = created_at, run_at = created_at + interval '1 s' where id = '$waiting'`,
  ],
  [
    'expiry',
    'a late start',
    `update leasehold.jobs set expires_in_seconds = 1, run_at = run_at - interval '1 hour' where id = '$running'`,
  ],
  ['leases_overlap', 'a second claim', `${log('claimed', 'running', 2)}`],
  ['leases_overlap', 'a lease that was ended early', log('lease_expired', 'running', 1)],
  ['leases_overlap', 'a second hold', person('claimed', 'held', 3)],
  ['leases_overlap', 'a hold that was ended early', person('lease_expired', 'held', 2)],
  [
    'tokens_grow',
    'a token that is used twice',
    `${log('lease_expired', 'running', 1, '1 hour')}; ${log('claimed', 'running', 1, '2 hours')}`,
  ],
  [
    'tokens_grow',
    'a hold under the token of an attempt',
    `${person('lease_expired', 'held', 2, '1 hour')}; ${person('claimed', 'held', 2, '2 hours')}`,
  ],
  [
    'accepted_is_kept',
    'a missing live row',
    `delete from leasehold.job_state where job_id = '$waiting'`,
  ],
  [
    'accepted_is_kept',
    'a missing job',
    `delete from leasehold.jobs where id = '$waiting'; delete from leasehold.job_state where job_id = '$waiting'; delete from leasehold.job_events where job_id = '$waiting'`,
  ],
  [
    'ends_once',
    'a job that is live and finished',
    `insert into leasehold.job_state (job_id, run_at, max_attempts, lane, home_lane, queue) values ('$done', now(), 1, 3, 3, 'history')`,
  ],
  ['ends_once', 'a second completion', log('completed', 'done', 2)],
  ['ends_once', 'a second completion, by a person', person('completed', 'done', 2)],
  [
    'no_lost_reports',
    'a report after the end of the lease',
    log('completed', 'running', 1, '1 hour'),
  ],
  ['no_lost_reports', 'a report under an old token', log('failed', 'running', 0)],
  ['no_lost_reports', 'a question from a worker without the lease', log('escalated', 'running', 0)],
  ['no_lost_reports', 'a decision after the hold', person('completed', 'held', 2, '1 hour')],
  ['no_lost_reports', 'a decision under an old token', person('retried', 'held', 1)],
  ['no_lost_reports', 'a decision without a hold', person('released', 'asked', 1)],
  [
    'no_lost_reports',
    'a note from another holder',
    person('retried', 'held', 2, '0 s', '{"note": "token 1 was for this"}'),
  ],
  [
    'no_lost_reports',
    'a result from another person',
    `update leasehold.finished_jobs set result = '{"fencing_token": "2"}' where job_id = '$decided'`,
  ],
  [
    'no_lost_reports',
    'a result from another holder',
    `update leasehold.finished_jobs set result = '{"fencing_token": "1"}' where job_id = '$done'`,
  ],
  [
    'no_lost_reports',
    'progress from another holder',
    `update leasehold.job_events set details = jsonb_set(details, '{progress}', '"token 7 of old"') where type = 'progressed'`,
  ],
  [
    'no_lost_reports',
    'an effect from another holder',
    `update app.job_effects set fencing_token = 1`,
  ],
  [
    'attempt_budget',
    'an attempt that is not counted',
    `update leasehold.job_events set attempt = 0 where type = 'claimed' and job_id = '$running'`,
  ],
  [
    'attempt_budget',
    'an attempt too many',
    `update leasehold.jobs set max_attempts = 1 where id = '$snoozed'`,
  ],
  [
    'attempt_budget',
    'an attempt after the job needed a person',
    `update leasehold.jobs set escalate_after = 1 where id = '$decided'`,
  ],
  ['ordering_key', 'two jobs of a key released at once', log('unparked', 'second', 0)],
  ['ordering_key', 'a claim of a parked job', log('claimed', 'second', 1)],
  [
    'ordering_key',
    'a job released past an escalated one',
    `${log('escalated', 'first', 0)}; ${log('unparked', 'second', 0)}`,
  ],
  [
    'ordering_key',
    'a job that stays parked',
    `delete from leasehold.job_events where type = 'unparked' and job_id = '$first'`,
  ],
  [
    'dedup_key',
    'two live jobs with one key',
    `update leasehold.jobs set dedup_key = 'one' where id = '$second'`,
  ],
  ['aggregate_order', 'a missing version', `delete from leasehold.outbox_events where version = 2`],
  [
    'aggregate_order',
    'a version published before the previous one',
    `update leasehold.outbox_published u set at = now() + interval '1 hour' from leasehold.outbox_events e where e.id = u.event_id and e.version = 1`,
  ],
  [
    'aggregate_order',
    'an event that is neither pending nor published',
    `delete from leasehold.outbox_published u using leasehold.outbox_events e where e.id = u.event_id and e.version = 3`,
  ],
  ['aggregate_order', 'versions applied in the wrong order', `${apply(2)}; ${apply(1)}`],
  [
    'shard_leases',
    'an event marked by a relay that had lost its shard',
    `update leasehold.outbox_published u set fencing_token = 9, at = u.at - interval '1 hour' from leasehold.outbox_events e where e.id = u.event_id and e.version = 1`,
  ],
  ['effects_once', 'two effects of one job', `insert into app.job_effects table app.job_effects`],
  [
    'steps_stay',
    'a finished step that begins again',
    log('step', 'done', 2, '0 s', '{"name": "mail", "state": "begun"}'),
  ],
  [
    'steps_stay',
    'a step outside of its iteration',
    log('step', 'running', 1, '0 s', '{"name": "copy/1/read", "state": "done"}'),
  ],
  [
    'waits_end',
    'a parent that waits without an open child',
    `update leasehold.steps set job_id = '$waiting', kind = 'join';
     update leasehold.job_state set waits_for = 'mail', run_at = now() + interval '1 year' where job_id = '$waiting'`,
  ],
  [
    'signals_once',
    'a signal that was not taken',
    `update leasehold.steps set kind = 'signal', result = '{}'`,
  ],
  [
    'children_match',
    'a step without its children',
    `update leasehold.steps set kind = 'spawn', result = '["$waiting"]'`,
  ],
  [
    'questions',
    'a worker with a question',
    `update leasehold.jobs set type = 'leasehold.question' where id = '$running'`,
  ],
  ['effects_once', 'an event applied twice', `${apply(1)}; ${apply(1)}`],
  [
    'log_rebuilds_state',
    'a missing event',
    `delete from leasehold.job_events where type = 'retried'`,
  ],
  [
    'log_rebuilds_state',
    'an attempt that is not recorded',
    `update leasehold.job_events set next_state = null where job_id = '$done' and fencing_token = 1`,
  ],
  [
    'log_rebuilds_state',
    'a different token',
    `update leasehold.job_state set fencing_token = 5 where job_id = '$waiting'`,
  ],
  [
    'log_rebuilds_state',
    'a different end of a lease',
    `update leasehold.job_state set run_at = run_at + interval '1 s' where job_id = '$running'`,
  ],
  [
    'log_rebuilds_state',
    'dead instead of escalated',
    `update leasehold.dead_jobs set lane = 8 where job_id = '$asked'`,
  ],
  [
    'log_rebuilds_state',
    'a different holder',
    `update leasehold.job_state set owner = 'omar' where job_id = '$held'`,
  ],
  [
    'log_rebuilds_state',
    'a different end of a hold',
    `update leasehold.job_state set run_at = run_at + interval '1 s' where job_id = '$held'`,
  ],
  [
    'log_rebuilds_state',
    'a hold that is not recorded',
    `update leasehold.job_events set next_state = null where job_id = '$decided' and fencing_token = 3`,
  ],
  [
    'on_dead_once',
    'an onDead job without a death',
    `update leasehold.jobs set type = 'x.onDead', origin = '{"dead_job": {"id": "$done"}}' where id = '$waiting'`,
  ],
  [
    'on_dead_is_free',
    'an onDead job of an onDead job',
    `update leasehold.jobs set type = 'x.onDead.onDead' where id = '$waiting'`,
  ],
  ['nothing_left_behind', 'a due job', 'select 1'],
];

function log(type: string, job: string, token: number, later = '0 s', details = '{}'): string {
  return `insert into leasehold.job_events (job_id, at, type, actor, fencing_token, details)
    values ('$${job}', clock_timestamp() + interval '${later}', '${type}', 'worker', ${token}, '{"attempt": 1, "lease_seconds": 60}'::jsonb || '${details}')`;
}

/** An event of a person who holds an escalated job. */
function person(type: string, job: string, token: number, later = '0 s', details = '{}'): string {
  return log(type, job, token, later, `{"lane": "human", ${details.slice(1)}`.replace(', }', '}'));
}

function apply(version: number): string {
  return `insert into app.event_effects (consumer, sender, event_id, aggregate, version)
    select 'c', '', id, aggregate_id, version from leasehold.outbox_events where version = ${version};
    insert into leasehold.inbox_events (consumer, sender, event_id, at)
    select 'c', '', id::text, now() from leasehold.outbox_events where version = ${version} on conflict do nothing`;
}
