-- leasehold.settle_effect: the worker records the outcome of an effect.
--
--   p_job_id, p_key  the effect
--   p_state   done, or not_done: then this or a later attempt may run it
--   p_result  any JSON value up to 64 KiB, stored with done
--   p_owner, p_fencing_token  the lease, not expired. A person calls leasehold.settle_effect_by_person instead
--
-- Returns one word: settled, lease_lost or not_found. A repeat also returns settled.
-- Example: select leasehold.settle_effect('…', 'charge', 'done', '{"id": "ch_1"}', 'worker-7', 3);
create or replace function leasehold.settle_effect(
  p_job_id uuid,
  p_key text,
  p_state text,
  p_result jsonb,
  p_owner text,
  p_fencing_token bigint
)
returns text
language plpgsql
security definer
set search_path = pg_catalog, pg_temp
as $$
begin
  perform
  from leasehold.job_state s
  where s.job_id = p_job_id
    and s.fencing_token = p_fencing_token
    and s.owner = p_owner
    and s.lane = 0
    and s.due_at > clock_timestamp()
  for no key update;
  if not found then
    return 'lease_lost';
  end if;
  return leasehold.end_effect(p_job_id, p_key, p_state, p_result, p_owner, p_fencing_token);
end
$$;
