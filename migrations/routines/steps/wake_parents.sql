-- leasehold.wake_parents: makes jobs due whose last child has ended, whose question was answered, or whose signal was sent
-- in a transaction of the app, or whose event was published. Returns their queues as a JSON array, or null.
-- Call it after the end of a child has committed. The tick calls it too, in case that call is lost.
-- A child does not wake its parent itself, because claims, batches and your own transactions end several children at once,
-- and would deadlock on their parents. This function never waits: a locked parent stays for the next call, as do all after
-- the first 500. leasehold.next_wake asks for that call. A parent with a damaged row is quarantined, and the others wake.
-- Example: select leasehold.wake_parents();
create or replace function leasehold.wake_parents() returns jsonb
language plpgsql
security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set jit = off
as $$
declare
  v_parent_id uuid;
  v_queues text[];
  r leasehold.job_state;
begin
  perform leasehold.announce_events();
  for v_parent_id in
    select distinct w.parent_id from leasehold.parents_to_wake w order by 1 limit 500
  loop
    select s.* into r from leasehold.job_state s where s.job_id = v_parent_id for no key update skip locked;
    continue when not found and exists (select from leasehold.job_state s where s.job_id = v_parent_id);
    -- Delete first, and check the children afterwards. A child that commits in between leaves its row for the next call.
    delete from leasehold.parents_to_wake w
    where w.ctid = any (array(select x.ctid from leasehold.parents_to_wake x where x.parent_id = v_parent_id for update skip locked));
    begin
      perform leasehold.link_children(r.job_id);
      perform leasehold.collect_events(r.job_id);
      if leasehold.has_stray_signal(r) or leasehold.is_suspended(r) and exists (
        select from leasehold.steps t
        where t.job_id = r.job_id and t.state = 'open' and t.kind not in ('loop', 'sleep') and leasehold.wait_over_at(t) is not null
      ) then
        perform leasehold.make_due(r);
        v_queues := v_queues || r.queue;
      end if;
    exception
      when data_exception or integrity_constraint_violation or program_limit_exceeded or plpgsql_error or internal_error then
        perform leasehold.quarantine_job(r.job_id, r.queue, sqlstate, sqlerrm);
    end;
  end loop;
  return (select jsonb_agg(distinct q) from unnest(v_queues) q);
end
$$;
comment on function leasehold.wake_parents is 'roles: service; router: queue names';
