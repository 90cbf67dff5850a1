-- leasehold.end_cancelled: ends a live job as cancelled. The caller has locked the job's ordering key, and then its
-- row. p_result is kept if an attempt had already done the work. Internal.
create or replace function leasehold.end_cancelled(
  r leasehold.job_state,
  p_actor text,
  p_reason text,
  p_result jsonb default null,
  p_result_problem text default null
)
returns void
language plpgsql
set search_path = pg_catalog, pg_temp
as $$
begin
  delete from leasehold.job_state where job_id = r.job_id;
  insert into leasehold.job_events (job_id, type, actor, fencing_token, attempt, details, result, result_problem)
  values (r.job_id, 'cancelled', p_actor, r.fencing_token, r.attempt, jsonb_build_object('reason', left(p_reason, 1000)),
    p_result, left(p_result_problem, 200));
  perform leasehold.end_links(r, 'cancelled', p_actor);
  if r.ordering_key is not null then
    perform leasehold.unpark(r.queue, r.ordering_key, p_actor);
  end if;
  if r.cancel_requested_by is not null then
    perform leasehold.start_replacement(r);
  end if;
end
$$;
