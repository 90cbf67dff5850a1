import type { Mutation } from './mutations.ts';

/** Faults in the routines for steps. */
export const STEP_MUTATIONS: readonly Mutation[] = [
  {
    name: 'a finished step is saved again',
    rule: 'steps_stay',
    shownBy: 3,
    faults: [
      {
        routine: 'enter_step',
        from: "when step.state in ('done', 'failed')",
        to: "when p_kind <> 'step' and step.state in ('done', 'failed')",
      },
    ],
  },
  {
    name: 'a step ignores the token',
    rule: 'no_lost_reports',
    shownBy: 3,
    faults: [
      {
        routine: 'enter_step',
        from: 'take_lease(p_job_id, p_owner, p_fencing_token',
        to: 'take_lease(p_job_id, p_owner, (select x.fencing_token from leasehold.job_state x where x.job_id = p_job_id)',
      },
    ],
  },
  {
    name: 'a step ignores the end of the lease',
    rule: 'no_lost_reports',
    shownBy: 3,
    faults: [
      {
        routine: 'enter_step',
        from: `leasehold.take_lease(p_job_id, p_owner, p_fencing_token, leasehold.lanes('leased'))`,
        to: `(select s from leasehold.job_state s where s.job_id = p_job_id and s.owner = p_owner and s.fencing_token = p_fencing_token for no key update)`,
      },
    ],
  },
  {
    name: 'a signal does not lock its job',
    rule: 'waits_end',
    shownBy: 12,
    faults: [{ routine: 'signal', from: ' for no key update;', to: ';' }],
  },
  {
    name: 'a wait leaves its signal for the next wait',
    rule: 'signals_once',
    shownBy: 3,
    faults: [
      { routine: 'decide_wait', from: 'set taken = true, payload = null', to: 'set taken = false' },
    ],
  },
  {
    name: 'a wait spends an attempt',
    rule: 'attempt_budget',
    shownBy: 3,
    faults: [
      {
        routine: 'end_lease',
        from: 'r.attempt - 1',
        to: "r.attempt - (p_type <> 'suspended')::int",
      },
    ],
  },
  {
    name: 'children are added without their step',
    rule: 'children_match',
    shownBy: 3,
    faults: [
      {
        routine: 'spawn',
        from: 'leasehold.write_step(r, t)',
        to: "leasehold.to_step_result('cancel_requested', r, t)",
      },
    ],
  },
  {
    name: 'a join ends with its first child',
    rule: 'children_match',
    shownBy: 33,
    faults: [
      {
        routine: 'join_state',
        from: 'c.state = any (v_open)',
        to: 'c.state = any (v_open) and c.position = 1',
      },
    ],
  },
  {
    name: 'a batch of completions does not tell the parents',
    rule: 'children_match',
    shownBy: 6,
    faults: [
      {
        routine: 'complete_batch',
        from: 'case when s.is_linked then s.job_id end',
        to: 'null::uuid',
      },
    ],
  },
  {
    name: 'the end of a child does not wake its parent',
    rule: 'waits_end',
    shownBy: 3,
    faults: [{ routine: 'tell_parents', from: 'from ended e', to: 'from ended e where false' }],
  },
  {
    name: 'a parent does not learn that its child is dead',
    rule: 'children_match',
    shownBy: 3,
    faults: [{ routine: 'bury', from: 'perform leasehold.end_links(', to: '-- ' }],
  },
  {
    name: 'a retried child stays dead for its parent',
    rule: 'children_match',
    shownBy: 3,
    faults: [{ routine: 'reopen', from: "and c.state = 'dead'", to: 'and false' }],
  },
  {
    name: 'a late step of a finished iteration is saved',
    rule: 'steps_stay',
    shownBy: 27,
    faults: [
      {
        routine: 'enter_step',
        from: ") then 'iteration_over'",
        to: ") and false then 'iteration_over'",
      },
    ],
  },
  {
    name: 'a repeated transaction commits its rows again',
    rule: 'effects_once',
    shownBy: 3,
    faults: [
      {
        routine: 'save_step',
        from: 'e.rejection is not null and p_raise',
        to: "e.rejection = 'lease_lost' and p_raise",
      },
    ],
  },
  {
    name: 'a question goes to the workers',
    rule: 'questions',
    shownBy: 3,
    faults: [{ routine: 'open_wait', from: 'where s.job_id = v_question_id;', to: 'where false;' }],
  },
  {
    name: 'a question is never withdrawn',
    rule: 'questions',
    shownBy: 3,
    faults: [{ routine: 'withdraw_question', from: "s.stop_reason = 'question'", to: 'false' }],
  },
  {
    name: 'a signal wakes its job for only one of the open waits',
    rule: 'waits_end',
    shownBy: 12,
    // Each of the two would make up for this fault in the other.
    faults: ['signal', 'has_stray_signal'].map((routine) => ({
      routine,
      from: "t.state = 'open' and",
      to:
        "t.name = r.waits_for and t.options -> 'signals' ? " +
        (routine === 'signal' ? 'p_name and' : 'g.name and'),
    })),
  },
  {
    name: 'two outcomes get the same position',
    rule: 'steps_stay',
    shownBy: 3,
    faults: [{ routine: 'next_position', from: 'order by 1 desc', to: 'order by 1' }],
  },
  {
    name: 'S1.12 the next attempt does not learn that a step has begun',
    rule: 'effects_once',
    shownBy: 6,
    faults: [
      {
        routine: 'load_steps',
        from: 'where x.job_id = p_job_id',
        to: "where x.job_id = p_job_id and x.state <> 'begun'",
      },
    ],
  },
];
