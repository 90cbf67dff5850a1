-- Looks in all databases before it takes a job. So a repeat finds the job of the first call, and a new call gets the oldest job.
declare
  q record;
begin
  if p_job_id is not null then
    return query select * from unnest(leasehold_queue.claim_as_person(
      leasehold_front.queue_of_job(p_job_id), p_owner, p_claim_id, p_queues, p_job_id, p_lease_seconds
    ));
    return;
  end if;
  perform leasehold_front.lock_claim(p_claim_id);
  for q in
    select (a.answer).* from leasehold_all.queues_for_person(p_owner, p_claim_id, p_queues) a
    where not a.is_left_out
    order by (a.answer).since nulls first
  loop
    return query select * from unnest(leasehold_queue.claim_as_person(
      q.queue, p_owner, p_claim_id, case when q.since is null then p_queues else jsonb_build_array(q.queue) end, null, p_lease_seconds
    ));
    if found then
      return;
    end if;
  end loop;
  -- Takes nothing, but checks the arguments.
  perform from leasehold_all.claim_as_person(p_owner, p_claim_id, '[]', null, p_lease_seconds);
end;
