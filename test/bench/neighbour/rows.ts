/** The backlogs, each with a condition on `leasehold.attempts` that says how its attempts must end. */
export const ROWS = {
  none: 'false',
  succeeds: `outcome = 'succeeded'`,
  fails: `outcome = 'failed' and retry_at > now()`,
  dies: `next_state = 'dead'`,
  snoozes: `outcome = 'snoozed'`,
  throttled: `retry_at > now()`,
  sleeps: `outcome = 'suspended'`,
  'step-fails': `retry_at > now()`,
  'children-die': `next_state = 'dead'`,
  'batch-fails': `outcome = 'failed' and retry_at > now()`,
};

export type Row = keyof typeof ROWS;
