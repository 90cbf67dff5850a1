import type { LogEvent } from '../../shared/history/schemas.ts';
import type { JobSummary } from '../../shared/jobs/schemas.ts';

/** A job as in a list. The ids only need to be sortable. */
export function jobRow(id: string, more: Partial<JobSummary> = {}): JobSummary {
  return {
    id,
    queue: 'emails',
    type: 'email.welcome',
    state: 'queued',
    tags: [],
    ordering_key: null,
    dedup_key: null,
    dead: null,
    escalated: null,
    ...more,
  } as JobSummary;
}

export function logEvent(id: string, more: Partial<LogEvent> = {}): LogEvent {
  return {
    id,
    cursor: null,
    job_id: 'a',
    queue: 'emails',
    job_type: 'email.welcome',
    type: 'claimed',
    actor: 'agent-7',
    at: '2030-05-17T12:00:00Z',
    fencing_token: '1',
    details: null,
    ...more,
  };
}
