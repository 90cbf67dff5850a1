-- leasehold.get_job: everything about one job: payload, state, lease, result, attempts and steps. Null when no job
-- has this id.
--
--   attempts  the newest 100 that have ended, newest last. If there are more, "earlier_attempts" is the path of the
--             full history, else null
--   steps     see leasehold.step_documents
--
-- Example: select leasehold.get_job('…');
create or replace function leasehold.get_job(p_job_id uuid) returns jsonb
language sql
stable
security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set jit = off
as $$
  select leasehold.job_document(j)
    || jsonb_build_object(
      'payload', j.payload,
      'headers', j.headers,
      'max_unknown_attempts', j.max_unknown_attempts,
      'retry_budget_seconds', j.retry_budget_seconds,
      'escalate_after', j.escalate_after,
      'result', f.result,
      'result_problem', f.result_problem,
      'attempts', (
        select coalesce(
          jsonb_agg(
            jsonb_build_object(
              'fencing_token', a.fencing_token::text,
              'attempt', a.attempt,
              'owner', a.owner,
              'started_at', leasehold.iso(a.started_at),
              'ended_at', leasehold.iso(a.ended_at),
              'outcome', a.outcome,
              'next_state', a.next_state,
              'retry_at', leasehold.iso(a.retry_at),
              'failure_class', a.failure_class,
              'error', a.error
            )
            order by a.fencing_token
          ),
          '[]'
        )
        from (
          select * from leasehold.attempts x where x.job_id = j.id order by x.event_id desc limit 100
        ) a
      ),
      'earlier_attempts', case
        when exists (select 1 from leasehold.attempts x where x.job_id = j.id offset 100) then
          format('/v1/jobs/%s/events', j.id)
      end,
      'steps', leasehold.step_documents(j.id)
    )
  from leasehold.jobs j
  left join lateral leasehold.job_end(j.id) f on true
  where j.id = p_job_id
$$;
