-- A page of dead jobs, or of jobs that need a person, with the cursor of each job. The times in a job are too coarse for that.
create or replace function leasehold_shard.stopped_page(p_dead boolean, p_limit int, p_after text, p_only jsonb)
returns jsonb language plpgsql stable
security definer set search_path = pg_catalog, pg_temp as $$
declare
  v_page constant jsonb := case
    when p_dead then leasehold.list_dead_jobs(null, p_limit, p_after)
    else leasehold.list_escalations(null, p_limit, p_after, p_only)
  end;
begin
  return v_page || jsonb_build_object('jobs', array(
    select j || jsonb_build_object('cursor', format('%s_%s', (extract(epoch from d.dead_at) * 1000000)::bigint, d.job_id))
    from jsonb_array_elements(v_page -> 'jobs') j
    join leasehold.dead_jobs d on d.job_id = (j ->> 'id')::uuid
  ));
end $$;

-- The queues in which a person could take a job, and since when it waits. "since" is null if this claim has a job there already.
create or replace function leasehold_shard.queues_for_person(p_owner text, p_claim_id uuid, p_queues jsonb)
returns table (queue text, since timestamptz) language sql
security definer set search_path = pg_catalog, pg_temp as $$
  -- Wait for an earlier try of this claim that is still running.
  select pg_advisory_xact_lock(uuid_hash_extended(p_claim_id, 0));
  select l.queue, null from leasehold.claimed_leases(p_claim_id, p_owner, leasehold.lane('with_person')) l
  union all
  select s.queue, min(s.stopped_at)
  from leasehold.job_state s
  where s.stop_reason is not null and (s.lane = leasehold.lane('escalated') or s.lane = leasehold.lane('with_person') and s.run_at <= statement_timestamp())
    and (p_queues is null or p_queues ? s.queue)
  group by s.queue
$$;
