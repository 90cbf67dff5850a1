-- leasehold.expire_hold: ends the expired lease of a person, so that others can take the job. The caller has locked the
-- row. Internal: claim_escalated calls it.
create or replace function leasehold.expire_hold(d leasehold.dead_letters, p_now timestamptz, p_actor text)
returns void
language sql
set search_path = pg_catalog, pg_temp
as $$
  select leasehold.end_hold(d, p_now, p_actor, 'lease_expired', 'escalated', jsonb_build_object('owner', d.held_by));
  update leasehold.dead_letters
  set claim_id = null,
    held_by = null,
    held_since = null,
    held_until = null
  where job_id = d.job_id;
$$;
