import type { Mutation } from './mutations.ts';

/** Faults in the statements that claim or complete several jobs at once. */
export const BATCH_MUTATIONS: readonly Mutation[] = [
  {
    name: 'a batch of completions ignores the end of a lease',
    rule: 'no_lost_reports',
    shownBy: 4,
    faults: [{ routine: 'complete_batch', from: 'and s.run_at > clock_timestamp()', to: '' }],
  },
  {
    name: 'a batch of completions ignores the tokens',
    rule: 'no_lost_reports',
    shownBy: 5,
    faults: [
      {
        routine: 'complete_batch',
        from: 'and s.fencing_token = v_plain_tokens',
        to: 'and 0 < v_plain_tokens',
      },
    ],
  },
  {
    name: 'a batch of completions leaves the next job of a key parked',
    rule: 'ordering_key',
    shownBy: 4,
    faults: [{ routine: 'complete_batch', from: 'where k.key is not null', to: 'where false' }],
  },
  {
    name: 'a batch of claims does not count the attempts',
    rule: 'attempt_budget',
    shownBy: 1,
    faults: [
      { routine: 'start_leases', from: 'attempt = s.attempt + 1', to: 'attempt = s.attempt' },
    ],
  },
];
