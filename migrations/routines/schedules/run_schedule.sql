-- leasehold.run_schedule: adds a schedule's job on request, even if the schedule is paused or its
-- previous job is unfinished. The job never makes the schedule skip a run.
--
--   p_name        the schedule
--   p_updated_at  the schedule's "updated_at" as the caller read it
--   p_job_id      the new job's id, a version 7 UUID. A repeated call with the same id adds nothing
--   p_at          the past time to run it for, or null for now. A time gets only one job, whether
--                 this function or leasehold.fire_schedule adds it
--   p_defaults, p_options  see leasehold.scheduled_job
--
-- Returns {"id", "outcome"}, with the outcomes of leasehold.enqueue_batch. Returns
-- null if the schedule has been edited or deleted since the caller read it. A retry with the same
-- p_request_id returns the original result. Raises LH001 and LH002.
-- Example: select leasehold.run_schedule('nightly', '…', '…', 'maria');
create or replace function leasehold.run_schedule(
  p_name text,
  p_updated_at text,
  p_job_id uuid,
  p_actor text,
  p_at timestamptz default null,
  p_defaults jsonb default null,
  p_options jsonb default null,
  p_request_id uuid default null
)
returns jsonb
language plpgsql
security definer
as $$
declare
  v_first constant jsonb := leasehold.first_response(p_request_id);
  -- Slots are compared at the precision of JavaScript's dates.
  v_at constant timestamptz := date_trunc('milliseconds', coalesce(p_at, clock_timestamp()));
  s leasehold.schedules;
  v_earlier uuid;
  v_job record;
begin
  if v_first is not null then
    return v_first;
  end if;
  -- The margin allows for a caller whose clock is ahead.
  perform leasehold.reject_if(case when p_at > clock_timestamp() + interval '5 seconds'
    then 'at: must not be in the future. To run the schedule now, leave it out' end);
  select * into s from leasehold.schedules where name = p_name for update;
  if leasehold.iso(s.updated_at) is distinct from p_updated_at then
    return null;
  end if;

  v_earlier := coalesce(
    (select l.job_id from leasehold.schedule_slots l where p_at is not null and l.schedule = p_name and l.slot_at = v_at),
    (select j.id from leasehold.job_by_id(p_job_id) j where j.origin ? 'slot_at' and j.headers ->> 'schedule' = p_name)
  );
  if v_earlier is not null then
    perform leasehold.wait_for_standby_at_commit();
    return jsonb_build_object('id', v_earlier, 'outcome', 'exists');
  end if;

  perform leasehold.check_new_id(p_job_id);
  select b.job_id, b.outcome into v_job
  from leasehold.enqueue_batch(jsonb_build_array(leasehold.scheduled_job(s, p_job_id, v_at, p_defaults, p_options)), p_actor) b;
  -- After a duplicate, nothing has run for this time, so the caller must be able to ask again.
  if v_job.outcome = 'created' then
    insert into leasehold.schedule_slots (schedule, slot_at, job_id, requested_at)
    select p_name, v_at, p_job_id, clock_timestamp() where p_at is not null;
    update leasehold.schedules set requested_job_id = p_job_id where name = p_name;
  end if;
  return leasehold.keep_response(p_request_id, jsonb_build_object('id', v_job.job_id, 'outcome', v_job.outcome));
end
$$;
comment on function leasehold.run_schedule is 'roles: service';
