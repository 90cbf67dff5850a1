-- leasehold.next_expired_lease: finds an expired lease of a queue that the caller may claim at once, locks its row and
-- ends the old attempt. Internal: lock_by_turn calls it, and only when a lease has expired.
-- Leases that cannot be claimed are moved on the way, at most four: the job is dead, escalated, cancelled, waits for a
-- retry, or is set aside because ending its lease fails.
--
--   p_from  no lease of the queue ended before this time
--   p_busy  jobs to skip
--
-- Returns state: the row as it was, or null if there is none; settled: how many other jobs were moved; and busy:
-- p_busy and the jobs whose ordering key another transaction has locked. Busy jobs do not count towards the four, so
-- that they cannot hide the jobs behind them. The search ends after about 300 jobs.
-- It reads fifty leases at a time, and sorts these as claim sorts pending jobs: by due time, less five minutes per
-- priority class. It cannot sort all leases cheaply, because the index is not in the order of priorities.
create or replace function leasehold.next_expired_lease(
  p_queue text,
  p_actor text,
  p_from timestamptz,
  p_now timestamptz,
  p_busy uuid[],
  out state leasehold.job_state,
  out settled int,
  out busy uuid[]
)
language plpgsql
set search_path = pg_catalog, pg_temp
as $$
declare
  v_job_id uuid;
  v_job_ids uuid[];
  v_seen uuid[] := p_busy;
  v_verdict text;
  r leasehold.job_state;
begin
  settled := 0;
  busy := p_busy;
  while cardinality(v_seen) < 300 loop
    v_job_ids := array(
      select first.job_id
      from (
        select s.job_id, s.home_lane, s.due_at
        from leasehold.job_state s
        where s.queue = p_queue and s.lane = 0 and s.due_at >= p_from and s.due_at <= p_now and s.job_id <> all (v_seen)
        order by s.due_at
        limit 50
      ) first
      order by first.due_at - (4 - first.home_lane) * interval '5 minutes'
    );
    foreach v_job_id in array v_job_ids loop
      select s.* into r
      from leasehold.job_state s
      where s.job_id = v_job_id and s.lane = 0 and s.due_at <= p_now
      for no key update skip locked;
      continue when not found;
      v_verdict := leasehold.settle_or_set_aside(r, p_actor);
      if v_verdict = 'claim' then
        state := r;
        state.waits_for := null; -- a start after a crash is no resume
        return;
      elsif v_verdict = 'busy' then
        busy := busy || v_job_id;
      else
        settled := settled + 1;
        if settled >= 4 then
          return;
        end if;
      end if;
    end loop;
    exit when cardinality(v_job_ids) < 50;
    v_seen := v_seen || v_job_ids;
  end loop;
end
$$;
