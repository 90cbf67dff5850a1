export const JOB_STATES = [
  'pending',
  'running',
  'succeeded',
  'dead',
  'escalated',
  'cancelled',
] as const;
export type JobState = (typeof JOB_STATES)[number];

/** How attempts end. `sent_back`: by a person. `suspended`: the handler waits, and continues later. */
export const ATTEMPT_OUTCOMES = [
  'succeeded',
  'failed',
  'lease_expired',
  'snoozed',
  'released',
  'escalated',
  'sent_back',
  'suspended',
] as const;
export const NEXT_STATES = ['succeeded', 'pending', 'dead', 'escalated', 'cancelled'] as const;
