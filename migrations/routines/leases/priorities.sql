-- These functions decide which priority goes next, in claims, among a tenant's jobs and in the wait lists of shared limits. Each
-- priority has its own section of the claim index, called a lane, in which jobs run in order of due time.
--
-- Each start is a *turn*. In four turns of five, the highest priority goes first, so an old backlog can't keep urgent jobs waiting.
-- In the fifth, aging decides: each level is worth five minutes of waiting, so no priority is starved. Callers apply both rules in
-- the same way, by giving each level the turn's leasehold.head_start.

-- leasehold.choose_lane: chooses which priority to claim from next. Internal. It returns:
-- - lane: the priority, or null if no jobs are due.
-- - since, until: the range of due times to claim at that priority. Beyond "until", jobs aren't due yet, or another priority goes
--   first.
-- - has_expired: true if the queue has an expired lease.
-- - is_contested: true if the other kind of turn might choose another job.
--
--   p_from        the due time at which to start scanning each priority. See leasehold.lane_starts
--   p_head_start  see leasehold.head_start
create or replace function leasehold.choose_lane(
  p_queue text,
  p_now timestamptz,
  p_from timestamptz[],
  p_head_start interval,
  out lane smallint,
  out since timestamptz,
  out until timestamptz,
  out has_expired boolean,
  out is_contested boolean
)
language plpgsql
as $$
declare
  v_best timestamptz := 'infinity';
  v_second timestamptz := 'infinity';
  v_rank timestamptz;
  -- The oldest expired lease, followed by the earliest due time at each priority.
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
    v_rank := v_heads[i + 1] - (leasehold.lane('low') - i) * p_head_start;
    if v_rank < v_best then
      v_second := v_best;
      v_best := v_rank;
      lane := i;
    elsif v_rank < v_second then
      v_second := v_rank;
    end if;
  end loop;
  until := least(p_now, v_second + (leasehold.lane('low') - lane) * p_head_start);
  has_expired := v_heads[leasehold.lane('leased') + 1] is not null;
  since := v_heads[lane + 1];
  is_contested := v_second < 'infinity' and least(
    v_heads[leasehold.lane('high') + 1], v_heads[leasehold.lane('normal') + 1], v_heads[leasehold.lane('low') + 1]
  ) < p_now - leasehold.ageing();
end
$$;

-- leasehold.head_start: returns how much waiting each level of priority is worth in this turn. The number five must have no factor
-- in common with the eight in leasehold.next_flows, or an old flow of a low priority might never be served. Internal.
create or replace function leasehold.head_start(p_turn bigint) returns interval
language sql
immutable
parallel safe
as $$
  select case when p_turn % 5 = 0 then leasehold.ageing() else interval '100 years' end
$$;

-- leasehold.drawn_turn: turns a random number from 0 to 1 into the number of a turn. A queue doesn't count its turns, because all
-- claims would have to write that count. Both kinds of turn occur in each half of the range, so a claim can also use the random
-- number as a coin. Internal.
create or replace function leasehold.drawn_turn(p_random double precision) returns bigint
language sql
immutable
parallel safe
return floor(p_random * 10);

-- leasehold.ageing: returns the head start of each priority level when aging decides. For example, a normal job then goes before a
-- high-priority job if it became due more than this long before that job. Internal.
create or replace function leasehold.ageing() returns interval
language sql
immutable
parallel safe
return interval '5 minutes';
