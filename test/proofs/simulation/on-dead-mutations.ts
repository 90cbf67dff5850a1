import type { Mutation } from './mutations.ts';

const ADD = `leasehold.add_on_end_job(r, 'onDead', p_actor, v_details || jsonb_build_object('error', p_error))`;

/** Faults in the routines that add `onDead` jobs. Only every seventh seed has such jobs. */
export const ON_DEAD_MUTATIONS: readonly Mutation[] = [
  {
    name: 'a death by a crash adds no onDead job',
    rule: 'on_dead_once',
    shownBy: 7,
    faults: [
      { routine: 'bury', from: ADD, to: `case when p_reason <> 'lease_expired' then ${ADD} end` },
    ],
  },
  {
    name: 'a death adds two onDead jobs',
    rule: 'on_dead_once',
    shownBy: 7,
    faults: [{ routine: 'bury', from: ADD, to: `greatest(${ADD}, ${ADD})` }],
  },
  {
    name: 'only the first death of a job adds an onDead job',
    rule: 'on_dead_once',
    shownBy: 7,
    faults: [
      {
        routine: 'add_on_end_job',
        from: 'if not found',
        to: 'if not found or r.manual_retries > 0',
      },
    ],
  },
  {
    name: 'an onDead job has an onDead',
    rule: 'on_dead_is_free',
    shownBy: 7,
    faults: [
      { routine: 'add_on_end_job', from: '|| d.type', to: "|| replace(d.type, '.onDead', '')" },
    ],
  },
  {
    name: 'an onDead job inherits the ordering key',
    rule: 'on_dead_is_free',
    shownBy: 7,
    faults: [
      {
        routine: 'add_on_end_job',
        from: 'created_at, created_by',
        to: 'created_at, created_by, ordering_key',
      },
      {
        routine: 'add_on_end_job',
        from: 'v_now, v_now, p_actor',
        to: 'v_now, v_now, p_actor, j.ordering_key',
      },
    ],
  },
];
