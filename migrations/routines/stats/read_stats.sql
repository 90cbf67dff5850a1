-- leasehold.read_stats: the numbers behind the charts, per step and queue or type. All of them can be added up with sum().
--
--   p_step_seconds  60, 1800 or 7200
--   p_from          the start of step 0, a multiple of p_step_seconds since 1970
--   p_steps         the length of the range. The range before it has negative steps, no names and no histograms
--   p_queues        a JSON array: only these queues; null: all
--   p_type          only this type, or null
--   p_by_type       whether `name` is the type or the queue
--
-- Example: select * from leasehold.read_stats(60, date_trunc('hour', now()), 60, null, null, false);
create or replace function leasehold.read_stats(
  p_step_seconds int, p_from timestamptz, p_steps int, p_queues jsonb, p_type text, p_by_type boolean
)
returns table (step int, name text, done numeric, retried numeric, dead numeric, waits numeric, runs numeric)
language sql
stable
security definer
set search_path = pg_catalog, pg_temp
set jit = off
as $$
  select
    s.step, case when s.step < 0 then null when p_by_type then s.type else s.queue end collate "C",
    sum(s.done), sum(s.retried), sum(s.dead), sum(s.waits) filter (where s.step >= 0), sum(s.runs) filter (where s.step >= 0)
  from leasehold.current_stats(p_step_seconds, p_from - make_interval(secs => p_steps * p_step_seconds), p_from, p_queues, p_type) s
  where s.code = '' and s.step < p_steps
  group by 1, 2
$$;
