-- Prefetch: a worker claims jobs for which it has no slot yet (shared/worker/policy.ts). If it crashes, nobody knows which of them
-- had started, so each loses an attempt. That must not kill a job that never ran. So a claim for prefetch stops before the first
-- job on its last chance, which keeps its position until a claim comes with a free slot.

-- leasehold.first_last_chance: the position in p_ctids of the first job that would be dead or escalated if its next lease expired,
-- or null. It uses the same conditions as leasehold.reap_expired_lease, which we expect to run within one more lease length. The
-- caller has locked the rows. Internal: claim_as_app calls it.
create or replace function leasehold.first_last_chance(q leasehold.queues, p_ctids tid[], p_lease_seconds int) returns int
language plpgsql
as $$
declare
  v_reaped_at constant timestamptz := clock_timestamp() + 2 * p_lease_seconds * interval '1 second';
begin
  return (
    select min(array_position(p_ctids, s.ctid))
    from leasehold.job_state s
    where s.ctid = any (p_ctids) and (
      leasehold.crashes_left(s) <= 1
      or q.on_exhausted = 'escalate' and s.attempt + 1 >= leasehold.escalates_after(q, s.job_id)
      or s.retry_until < v_reaped_at + case s.lease_expiries when 0 then 0 else q.backoff_max_ms end * interval '1 millisecond'
    )
  );
end
$$;
