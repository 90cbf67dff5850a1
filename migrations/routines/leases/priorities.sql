-- Each priority has its own lane. Jobs are ranked by their due time minus a head start for their priority (leasehold.ageing), and
-- the earliest goes first. Old jobs therefore eventually overtake new urgent jobs, so no priority is starved.

-- leasehold.choose_lane: returns the priority lane to claim from next, or null if no jobs are due. It also returns a range of due
-- times, from "since" to "until". The lane's jobs in that range go before all jobs in other lanes. has_expired is true if the
-- queue has an expired lease. Internal: lock_by_lane calls it.
--
--   p_from  where to start scanning each lane. See leasehold.lane_starts
create or replace function leasehold.choose_lane(
  p_queue text,
  p_now timestamptz,
  p_from timestamptz[],
  out lane smallint,
  out since timestamptz,
  out until timestamptz,
  out has_expired boolean
)
language plpgsql
as $$
declare
  v_best timestamptz := 'infinity';
  v_second timestamptz := 'infinity';
  v_rank timestamptz;
  -- The earliest due time in each lane.
  v_heads constant timestamptz[] := array[
    (select s.run_at from leasehold.job_state s
      where s.queue = p_queue and s.lane = leasehold.lane('leased')
        and s.run_at >= p_from[leasehold.lane('leased') + 1] and s.run_at <= p_now order by s.run_at limit 1),
    (select s.run_at from leasehold.job_state s
      where s.queue = p_queue and s.lane = leasehold.lane('urgent')
        and s.run_at >= p_from[leasehold.lane('urgent') + 1] and s.run_at <= p_now order by s.run_at limit 1),
    (select s.run_at from leasehold.job_state s
      where s.queue = p_queue and s.lane = leasehold.lane('high')
        and s.run_at >= p_from[leasehold.lane('high') + 1] and s.run_at <= p_now order by s.run_at limit 1),
    (select s.run_at from leasehold.job_state s
      where s.queue = p_queue and s.lane = leasehold.lane('normal')
        and s.run_at >= p_from[leasehold.lane('normal') + 1] and s.run_at <= p_now order by s.run_at limit 1),
    (select s.run_at from leasehold.job_state s
      where s.queue = p_queue and s.lane = leasehold.lane('low')
        and s.run_at >= p_from[leasehold.lane('low') + 1] and s.run_at <= p_now order by s.run_at limit 1)
  ];
begin
  for i in leasehold.lane('urgent') .. leasehold.lane('low') loop
    v_rank := v_heads[i + 1] - (leasehold.lane('low') - i) * leasehold.ageing();
    if v_rank < v_best then
      v_second := v_best;
      v_best := v_rank;
      lane := i;
    elsif v_rank < v_second then
      v_second := v_rank;
    end if;
  end loop;
  until := least(p_now, v_second + (leasehold.lane('low') - lane) * leasehold.ageing());
  has_expired := v_heads[leasehold.lane('leased') + 1] is not null;
  since := v_heads[lane + 1];
end
$$;

-- leasehold.ageing: returns how much longer a job must have been due to overtake a job that is one priority higher. Internal.
create or replace function leasehold.ageing() returns interval
language sql
immutable
parallel safe
return interval '5 minutes';
