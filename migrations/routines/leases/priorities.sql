-- Priorities: each priority class has its own lane. A job's rank is its due time, moved by the ageing of its class, and the
-- earliest rank goes first. So old work overtakes fresh urgent work, and no class starves.

-- leasehold.choose_lane: the lane whose pending jobs go first, or null. Its jobs from "since" to "until" go before those of all
-- other lanes. has_expired says whether a lease has expired. Internal: lock_by_lane calls it.
--
--   p_from  where to start in each lane: see leasehold.lane_starts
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
  -- The oldest due time of each lane.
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

-- leasehold.ageing: the head start that each priority class has over the next lower one. Internal.
create or replace function leasehold.ageing() returns interval
language sql
immutable
parallel safe
return interval '5 minutes';
