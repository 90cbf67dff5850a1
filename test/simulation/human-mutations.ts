import type { Mutation } from './mutations.ts';

const TOKEN_OF_HOLD = 'and l.fencing_token = p_fencing_token';
const NOT_EXPIRED = 'and l.held_until > clock_timestamp()';

/** Faults in the routines for jobs that need a person. */
export const HUMAN_MUTATIONS: readonly Mutation[] = [
  {
    name: 'a decision ignores the token of the hold',
    rule: 'no_lost_reports',
    shownBy: 13,
    faults: [{ routine: 'settle_escalated', from: TOKEN_OF_HOLD, to: '' }],
  },
  {
    name: 'a decision ignores the end of the hold',
    rule: 'no_lost_reports',
    shownBy: 4,
    faults: [{ routine: 'settle_escalated', from: NOT_EXPIRED, to: '' }],
  },
  {
    name: 'a hold keeps the token of the previous holder',
    rule: 'tokens_grow',
    shownBy: 1,
    faults: [
      {
        routine: 'claim_escalated',
        from: 'set fencing_token = l.fencing_token + 1',
        to: 'set fencing_token = l.fencing_token',
      },
    ],
  },
  {
    name: 'a person takes a hold that has half a second left',
    rule: 'leases_overlap',
    shownBy: 36,
    faults: [
      {
        routine: 'claim_escalated',
        from: 'l.held_until <= clock_timestamp()',
        to: `l.held_until <= clock_timestamp() + interval '500 ms'`,
      },
      {
        routine: 'claim_escalated',
        from: 'if d.held_until > v_now then',
        to: `if d.held_until > v_now + interval '500 ms' then`,
      },
    ],
  },
  {
    name: 'workers retry a job that needs a person',
    rule: 'attempt_budget',
    shownBy: 1,
    faults: [
      {
        routine: 'fail',
        from: 'r.attempt >= v_escalates_after',
        to: 'r.attempt > v_escalates_after',
      },
    ],
  },
  {
    name: 'after a person completes a job, the next job of its key stays parked',
    rule: 'ordering_key',
    shownBy: 1,
    faults: [
      {
        routine: 'settle_escalated',
        from: `p_action in ('complete', 'discard')`,
        to: `p_action = 'discard'`,
      },
    ],
  },
  {
    name: 'the attempt of a worker that asks a person is not recorded',
    rule: 'log_rebuilds_state',
    shownBy: 4,
    faults: [
      {
        routine: 'escalate',
        from: `'escalated', v_state, null`,
        to: `'escalated', null, null`,
      },
    ],
  },
];
