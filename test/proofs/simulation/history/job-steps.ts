export type ReplayState =
  'none' | 'pending' | 'running' | 'dead' | 'escalated' | 'held' | 'succeeded' | 'cancelled';

/** How an event changes the state of a job. */
export interface Step {
  /** States in which the event is possible. */
  readonly from: readonly ReplayState[];
  readonly to?: ReplayState;
  /** Outcome of the attempt that the event ends. */
  readonly outcome?: string;
  /**
   * Only the holder of the job can cause it: with the token of the latest claim, as its owner, and before the lease
   * ends.
   */
  readonly report?: true;
}

/** Possible events with the states before and after. All other combinations are faults. */
export const STEPS: Readonly<Record<string, Step>> = {
  created: { from: ['none'], to: 'pending' },
  claimed: { from: ['pending'], to: 'running' },
  heartbeat: { from: ['running'], report: true },
  progressed: { from: ['running'], report: true },
  cancel_requested: { from: ['running', 'held'] },
  step: { from: ['running'], report: true },
  throttled: { from: ['running'], report: true },
  suspended: { from: ['running'], to: 'pending', outcome: 'suspended', report: true },
  signalled: { from: ['pending', 'running', 'dead', 'escalated', 'held'] },
  signals_unread: {
    from: ['pending', 'running', 'dead', 'escalated', 'held', 'succeeded', 'cancelled'],
  },
  step_resolved: {
    from: ['pending', 'running', 'dead', 'escalated', 'held', 'succeeded', 'cancelled'],
  },
  completed: { from: ['running'], to: 'succeeded', outcome: 'succeeded', report: true },
  failed: { from: ['running'], to: 'pending', outcome: 'failed', report: true },
  snoozed: { from: ['running'], to: 'pending', outcome: 'snoozed', report: true },
  released: { from: ['running'], to: 'pending', outcome: 'released', report: true },
  lease_expired: { from: ['running'], to: 'pending', outcome: 'lease_expired' },
  dead: { from: ['pending'], to: 'dead' },
  escalated: { from: ['pending'], to: 'escalated' },
  // A job that was cancelled while it ran ends as cancelled, even if its attempt succeeded or asked a person.
  cancelled: { from: ['pending', 'succeeded', 'escalated'], to: 'cancelled' },
  // A pending job can be retried anyway if it waits for code.
  retried: { from: ['dead', 'escalated', 'pending'], to: 'pending' },
  cancelled_dead: { from: ['dead'], to: 'cancelled' },
  noted: { from: ['dead', 'escalated', 'held'] },
  stalled: { from: ['pending'] },
  unparked: { from: ['pending'] },
  edited: { from: ['pending'] },
};

/** The worker asks a person. The same event ends its attempt. */
export const STEPS_OF_ASKING: Readonly<Record<string, Step>> = {
  escalated: { from: ['running'], to: 'escalated', outcome: 'escalated', report: true },
};

/** Events of people have `"lane": "human"`. */
export const STEPS_OF_PEOPLE: Readonly<Record<string, Step>> = {
  claimed: { from: ['escalated'], to: 'held' },
  heartbeat: { from: ['held'], report: true },
  completed: { from: ['held'], to: 'succeeded', outcome: 'succeeded', report: true },
  retried: { from: ['held'], to: 'pending', outcome: 'sent_back', report: true },
  progressed: { from: ['held'], report: true },
  released: { from: ['held'], to: 'escalated', outcome: 'released', report: true },
  lease_expired: { from: ['held'], to: 'escalated', outcome: 'lease_expired' },
};
