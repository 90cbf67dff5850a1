-- In a chain of workers that pass a slot on, a worker may start the next one *early*, while it sends
-- its report. The report and the next claim then travel side by side, which saves a round trip for
-- each job. The report still decides who gets the slot, and the early claim waits for that decision.
--
-- Either side can call the launch off: the report if it has no job for the early worker, and the
-- claim if the report is late. Both insert a row with the launch's id, so exactly one of them wins.

-- leasehold.count_early_starts: returns how many workers in a row may start their successor early.
-- An early worker without a job is a wasted invocation, so we count only the jobs that wait now.
-- Internal.
--   p_key      the ordering key of the job that has ended, if any
--   p_workers  the number of workers, which share the queue's due jobs
create or replace function leasehold.count_early_starts(p_queue text, p_key text, p_workers bigint) returns int
language plpgsql
as $$
declare
  v_most constant int := 32;
  v_count int;
begin
  -- Chains differ in speed, so each counts on only three quarters of its share.
  select (greatest(0, d.due - d.launching) * 3 / (4 * p_workers))::int into v_count
  from leasehold.due_queues(null, (v_most * p_workers)::int, jsonb_build_array(p_queue), clock_timestamp()) d
  where d.queue = p_queue;
  if p_key is not null then
    select greatest(v_count, count(*)) into v_count
    from (
      select from leasehold.job_state s
      where s.queue = p_queue and s.ordering_key = p_key and s.lane = leasehold.lane('parked')
      limit v_most
    ) parked;
  end if;
  -- Above read committed, a claim would never see the decision that it waits for.
  if v_count is null or v_count = 0 or current_setting('transaction_isolation') <> 'read committed' then
    return 0;
  end if;
  -- A claim holds a connection while it waits. If the pool is small, reports would queue behind it.
  return (
    select case when 2 * (count(*) - 1) > p_workers then v_count else 0 end
    from pg_stat_get_backend_idset() b
    where pg_stat_get_backend_userid(b) = (select r.oid from pg_roles r where r.rolname = session_user)
      and pg_stat_get_backend_dbid(b) = (select d.oid from pg_database d where d.datname = current_database())
  );
end
$$;
