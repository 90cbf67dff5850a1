import type { ClaimedJob } from '../../shared/queue/leases/claimed-job.ts';

/** A job and its lease, as the API returns them. */
export function leaseAnswer(job: ClaimedJob) {
  return {
    id: job.jobId,
    queue: job.queue,
    type: job.type,
    payload: job.payload,
    headers: job.headers,
    schema_version: job.schemaVersion,
    priority: job.priority,
    ordering_key: job.orderingKey,
    created_at: job.createdAt.toISOString(),
    attempt: job.attempt,
    max_attempts: job.maxAttempts,
    manual_retries: job.manualRetries,
    note: job.note,
    fencing_token: job.fencingToken,
    lease_expires_at: job.leaseExpiresAt.toISOString(),
    lease_remaining_ms: job.leaseRemainingMs,
    idempotency_key: job.jobId,
    lease_seconds: job.leaseSeconds,
    run_deadline_at: job.runDeadlineAt.toISOString(),
    run_remaining_ms: job.runRemainingMs,
  };
}
