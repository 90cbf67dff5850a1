-- leasehold.edit_jobs: calls leasehold.edit_job for a list of jobs, in one transaction.
--
--   p_job_ids  a JSON array of 1 to 1,000 ids
--
-- The other parameters are those of leasehold.edit_job. Returns a JSON object with each id's
-- outcome. It leaves internal jobs as they are, with the outcome "internal", because it serves the
-- API. Raises LH001. A retry with the same p_request_id returns the original result.
-- Example: select leasehold.edit_jobs('["…"]', null, 'high', 'maria');
create or replace function leasehold.edit_jobs(p_job_ids jsonb, p_run_at timestamptz, p_priority text, p_actor text, p_request_id uuid default null)
returns jsonb
language plpgsql
security definer
as $$
declare
  v_first constant jsonb := leasehold.first_response(p_request_id);
  v_outcomes jsonb := '{}';
  w record;
begin
  if v_first is not null then
    return v_first;
  end if;
  perform leasehold.check_range('job_ids', jsonb_array_length(p_job_ids), 1, 1000);
  -- Everyone who locks several jobs does so in the order of their ids.
  for w in
    select i.id, (select leasehold.is_on_end_job(j) or leasehold.is_internal_queue(j.queue) from leasehold.jobs j where j.id = i.id) as is_internal
    from (select distinct x::uuid from jsonb_array_elements_text(p_job_ids) x) i (id)
    order by i.id
  loop
    v_outcomes := v_outcomes || jsonb_build_object(
      w.id, case when w.is_internal then 'internal' else leasehold.edit_job(w.id, p_run_at, p_priority, p_actor) end
    );
  end loop;
  return leasehold.keep_response(p_request_id, v_outcomes);
end
$$;
comment on function leasehold.edit_jobs is 'roles: service; internal';
