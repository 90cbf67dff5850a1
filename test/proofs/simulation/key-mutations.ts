import type { Mutation } from './mutations.ts';

/** Faults in unique keys, debounce and expiry. */
export const KEY_MUTATIONS: readonly Mutation[] = [
  {
    name: 'enqueue ignores unique keys',
    rule: 'unique_key',
    shownBy: 2,
    faults: [{ routine: 'add_job_with_keys', from: 'j.unique_key = n.unique_key', to: 'false' }],
    statements: 'drop index leasehold.jobs_unique_key',
  },
  {
    name: 'each debounced job begins the longest wait again',
    rule: 'debounce',
    shownBy: 28,
    faults: [{ routine: 'add_job_with_keys', from: 'least(v_debounce_until, ', to: 'least(' }],
  },
  {
    name: 'a debounced job ignores its longest wait',
    rule: 'debounce',
    shownBy: 28,
    faults: [{ routine: 'with_debounce', from: `'1 second', p_until)`, to: `'1 second')` }],
  },
  {
    name: 'claim starts a job that has expired',
    rule: 'expiry',
    shownBy: 2,
    faults: [{ routine: 'lock_by_lane', from: 'r.expires_at', to: 'null::timestamptz' }],
  },
  {
    name: 'a job expires before its time',
    rule: 'expiry',
    shownBy: 2,
    faults: [{ routine: 'is_expired_at', from: ' or r.expires_at > p_start', to: '' }],
  },
];
