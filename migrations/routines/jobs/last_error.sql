-- leasehold.last_error: the code and the start of the message of an unfinished job's newest error, or null. Reads at most
-- 200 events, because heartbeats and steps can make a history long. Internal.
create or replace function leasehold.last_error(s leasehold.job_state) returns jsonb
language plpgsql
stable
set plan_cache_mode = force_generic_plan
as $$
begin
  if s.stop_reason = 'question' then
    return null;
  elsif s.stop_reason is null and s.fencing_token > 0 then
    s.error := (
      select e.error
      from (select x.id, x.error from leasehold.job_events x where x.job_id = s.job_id order by x.id desc limit 200) e
      where e.error is not null
      order by e.id desc
      limit 1
    );
  end if;
  return case when s.error is not null or s.stop_reason is not null then jsonb_build_object(
    'code', leasehold.error_code(s.error, coalesce(s.stop_reason, 'unknown')),
    'message', left(coalesce(s.error ->> 'message', ''), 200)
  ) end;
end
$$;
