import { BATCH_MUTATIONS } from './batch-mutations.ts';
import { HUMAN_MUTATIONS } from './human-mutations.ts';
import { ON_DEAD_MUTATIONS } from './on-dead-mutations.ts';
import { KEY_MUTATIONS } from './key-mutations.ts';
import { STEP_MUTATIONS } from './step-mutations.ts';
import type { Fault } from './routine-faults.ts';
import type { SeedFault } from './world/run-seed.ts';

/** A fault in a routine that the history of a simulated run has to show. */
export interface Mutation {
  readonly name: string;
  /** The rule that it breaks. */
  readonly rule: SeedFault['rule'];
  /** A seed whose history shows the fault. */
  readonly shownBy: number;
  readonly faults: readonly Fault[];
  /** More statements for the same fault. */
  readonly statements?: string;
}

const TOKEN_OF_LEASE = 'and s.fencing_token = p_fencing_token';
const NOT_EXPIRED = 'and s.run_at > clock_timestamp()';

export const MUTATIONS: readonly Mutation[] = [
  {
    name: 'complete ignores the token',
    rule: 'no_lost_reports',
    shownBy: 4,
    faults: [{ routine: 'complete', from: TOKEN_OF_LEASE, to: '' }],
  },
  {
    name: 'all calls without a fast path ignore the token',
    rule: 'no_lost_reports',
    shownBy: 1,
    faults: [{ routine: 'holds_lease', from: TOKEN_OF_LEASE, to: '' }],
  },
  {
    name: 'heartbeat ignores the token',
    rule: 'no_lost_reports',
    shownBy: 2,
    faults: [
      {
        routine: 'heartbeat',
        from: 'take_lease(p_job_id, p_owner, p_fencing_token',
        to: 'take_lease(p_job_id, p_owner, (select x.fencing_token from leasehold.job_state x where x.job_id = p_job_id)',
      },
    ],
  },
  {
    name: 'complete ignores the end of the lease',
    rule: 'no_lost_reports',
    shownBy: 2,
    faults: [{ routine: 'complete', from: NOT_EXPIRED, to: '' }],
  },
  {
    name: 'heartbeat renews a lease that has run out',
    rule: 'no_lost_reports',
    shownBy: 2,
    faults: [
      {
        routine: 'heartbeat',
        from: `leasehold.take_lease(p_job_id, p_owner, p_fencing_token, leasehold.lanes('leased', 'with_person'))`,
        to: `(select s from leasehold.job_state s where s.job_id = p_job_id and s.owner = p_owner and s.fencing_token = p_fencing_token for no key update)`,
      },
      { routine: 'renew_lease', from: NOT_EXPIRED, to: '' },
    ],
  },
  {
    name: 'claim selects and updates in one statement: id in (select … limit 1)',
    rule: 'leases_overlap',
    shownBy: 8,
    faults: [
      {
        routine: 'lock_oldest',
        from: 'for no key update skip locked',
        to: '',
      },
      {
        routine: 'start_leases',
        from: 'where s.ctid = l.tid',
        to: `where s.job_id = (select i.job_id from leasehold.job_state i where i.ctid = l.tid)`,
      },
    ],
  },
  {
    name: 'reap does not lock the lease that it ends',
    rule: 'log_rebuilds_state',
    shownBy: 29,
    faults: [{ routine: 'reap', from: '    for no key update skip locked;', to: ';' }],
  },
  {
    name: 'reap ends a lease that has half a second left',
    rule: 'leases_overlap',
    shownBy: 11,
    faults: [
      {
        routine: 'reap',
        from: `s.lane = leasehold.lane('leased') and s.run_at <= v_now`,
        to: `s.lane = leasehold.lane('leased') and s.run_at <= v_now + interval '500 ms'`,
      },
    ],
  },
  {
    name: 'claim does not count the attempt',
    rule: 'attempt_budget',
    shownBy: 1,
    faults: [{ routine: 'start_leases', from: 's.attempt + 1', to: 's.attempt' }],
  },
  {
    name: 'claim keeps the token of a lease that ran out',
    rule: 'tokens_grow',
    shownBy: 2,
    faults: [
      {
        routine: 'start_leases',
        from: 'fencing_token = s.fencing_token + 1',
        to: 'fencing_token = s.fencing_token + (s.lease_expiries = 0)::int',
      },
    ],
  },
  {
    name: 'claim takes a lease that has half a second left',
    rule: 'leases_overlap',
    shownBy: 4,
    faults: [
      {
        routine: 'choose_lane',
        from: `'leased') + 1] and s.run_at <= p_now`,
        to: `'leased') + 1] and s.run_at <= p_now + interval '500 ms'`,
      },
      {
        routine: 'next_expired_lease',
        from: 'array_fill(p_now,',
        to: `array_fill(p_now + interval '500 ms',`,
      },
    ],
  },
  {
    name: 'retry resets the token',
    rule: 'tokens_grow',
    shownBy: 1,
    faults: [{ routine: 'reopen', from: 'attempt = 0,', to: 'attempt = 0, fencing_token = 0,' }],
  },
  {
    name: 'fail retries a job without attempts left',
    rule: 'attempt_budget',
    shownBy: 4,
    faults: [
      {
        routine: 'why_no_retry',
        from: 'p_failures >= r.max_attempts',
        to: 'p_failures > r.max_attempts',
      },
    ],
  },
  {
    name: 'a job does not wait for earlier jobs of its ordering key',
    rule: 'ordering_key',
    shownBy: 1,
    faults: [
      {
        routine: 'store_jobs',
        from: 'j.ordering_key is null and p_after_job_id is null',
        to: 'p_after_job_id is null',
      },
    ],
  },
  {
    name: 'a dead job does not block its ordering key',
    rule: 'ordering_key',
    shownBy: 1,
    faults: [
      {
        routine: 'unpark',
        from: "s.lane between leasehold.lane('with_person') and leasehold.lane('dead')",
        to: 'false',
      },
    ],
  },
  {
    name: 'after a job completes, the next job of its key stays parked',
    rule: 'ordering_key',
    shownBy: 1,
    faults: [
      {
        routine: 'end_succeeded',
        from: 'perform leasehold.leave_keys(r, r.owner);',
        to: 'null;',
      },
    ],
  },
  {
    name: 'enqueue ignores dedup keys',
    rule: 'dedup_key',
    shownBy: 1,
    faults: [
      {
        routine: 'job_of_dedup_key',
        from: 's.queue = p_queue and s.dedup_key = p_key',
        to: 'false',
      },
    ],
    statements: 'drop index leasehold.job_state_dedup_key',
  },
  {
    name: 'retry ignores the dedup key',
    rule: 'dedup_key',
    shownBy: 20,
    faults: [{ routine: 'dedup_clash', from: 's.dedup_key = j.dedup_key', to: 'false' }],
    statements: 'drop index leasehold.job_state_dedup_key',
  },
  {
    name: 'watermarks ignore writers that commit late',
    rule: 'nothing_left_behind',
    shownBy: 26,
    faults: [
      { routine: 'refresh_claim_watermarks', from: 'where x.xid < p.next_xid', to: 'where false' },
    ],
  },
  {
    name: 'an expired lease is not written to the log',
    rule: 'log_rebuilds_state',
    shownBy: 1,
    faults: [
      {
        routine: 'end_lease',
        from: 'insert into leasehold.job_events',
        to: `if p_type <> 'lease_expired' or v_is_person then insert into leasehold.job_events`,
      },
      {
        routine: 'end_lease',
        from: 'e.result_problem);',
        to: 'e.result_problem); end if;',
      },
    ],
  },
  {
    name: 'a completed job with a key stays live',
    rule: 'ends_once',
    shownBy: 1,
    faults: [
      {
        routine: 'end_succeeded',
        from: 'delete from leasehold.job_state s where s.job_id = r.job_id;',
        to: 'null;',
      },
    ],
  },
  {
    name: 'a relay marks events without its token',
    rule: 'shard_leases',
    shownBy: 5,
    faults: [
      { routine: 'acknowledge_events', from: 'and h.fencing_token = p_fencing_token', to: '' },
    ],
  },
  {
    name: 'events after a failed one are not held back',
    rule: 'aggregate_order',
    shownBy: 13,
    faults: [{ routine: 'next_publishable_events', from: 'd.position > (', to: 'd.position < (' }],
  },
  {
    name: 'the inbox accepts an event twice',
    rule: 'effects_once',
    shownBy: 1,
    faults: [{ routine: 'accept_event', from: 'when i.duplicates = 0 then', to: 'when true then' }],
  },
  {
    name: 'the inbox accepts an older version',
    rule: 'aggregate_order',
    shownBy: 4,
    faults: [{ routine: 'accept_event', from: 'p_version <= applied_version', to: 'false' }],
  },
  ...BATCH_MUTATIONS,
  ...HUMAN_MUTATIONS,
  ...ON_DEAD_MUTATIONS,
  ...KEY_MUTATIONS,
  ...STEP_MUTATIONS,
];
