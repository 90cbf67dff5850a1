-- leasehold.reset_steps: prepares the steps of a job for a retry by a person. Finished steps stay, and errors are forgotten.
-- So are p_from_step and all steps that were recorded after it. Raises LH001 if there is no such step. Internal.
create or replace function leasehold.reset_steps(p_job_id uuid, p_from_step text) returns void
language plpgsql
as $$
declare
  v_from constant bigint := (select t.id from leasehold.steps t where t.job_id = p_job_id and t.name = p_from_step);
begin
  if p_from_step is not null and v_from is null then
    raise exception using errcode = 'LH001', message = format('from_step: the job has no step "%s"', left(p_from_step, 500));
  end if;
  -- A step that may have happened keeps its record in any case, so that its check runs first.
  update leasehold.steps t
  set state = 'begun', count = 0, ended_at = null, needs_check = false
  where t.job_id = p_job_id and (t.needs_check or t.state = 'begun');
  delete from leasehold.steps t
  where t.job_id = p_job_id and (t.state in ('failed', 'retrying') or t.id >= v_from and t.state <> 'begun');
  if found then
    perform leasehold.drop_children(p_job_id);
  end if;
end
$$;
