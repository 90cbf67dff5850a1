-- leasehold.queue_document: settings and pauses of one queue as the API shows them, or null when there is no such queue.
-- Example: select leasehold.queue_document('emails');
create or replace function leasehold.queue_document(p_queue text) returns jsonb
language sql
stable
security definer
set search_path = pg_catalog, pg_temp
as $$
  select jsonb_build_object(
    'name', q.name,
    'lease_seconds', q.lease_seconds,
    'timeout_seconds', q.timeout_seconds,
    'max_attempts', q.max_attempts,
    'max_unknown_attempts', coalesce(q.max_unknown_attempts, q.max_attempts),
    'backoff_initial_ms', q.backoff_initial_ms,
    'backoff_max_ms', q.backoff_max_ms,
    'retry_budget_seconds', q.retry_budget_seconds,
    'weight', q.weight,
    'concurrency', q.concurrency,
    'rate_limit_jobs', q.rate_limit_jobs,
    'rate_limit_per_ms', q.rate_limit_per_ms,
    'key_mode', q.key_mode,
    'key_concurrency', q.key_concurrency,
    'key_rate_limit_jobs', q.key_rate_limit_jobs,
    'key_rate_limit_per_ms', q.key_rate_limit_per_ms,
    'key_after_death', q.key_after_death,
    'on_exhausted', q.on_exhausted,
    'escalate_after', q.escalate_after,
    'max_snoozes', q.max_snoozes,
    'delivery', q.delivery,
    'retention_days', q.retention_days,
    'paused', case
      when q.paused_at is not null then
        jsonb_build_object('since', leasehold.iso(q.paused_at), 'by', q.paused_by, 'reason', q.pause_reason)
    end,
    'created_at', leasehold.iso(q.created_at)
  )
  from leasehold.queues q
  where q.name = p_queue
$$;
comment on function leasehold.queue_document is 'roles: reader; front: queue';
