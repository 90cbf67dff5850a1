-- A child's result is stored as its schema's input, and SQL can't apply the schema of its job type. So the
-- parent's worker parses the results of a finished join before its handler gets them:
-- 1. The join's "parse" option lists the job types that have a schema. While the option is set,
--    each entry that has yet to be parsed includes its "type".
-- 2. The worker stores what the schemas return with save_parsed, which removes the option.
-- Replays then read the stored list, so a later change to a schema doesn't affect them.

-- leasehold.save_parsed: stores the parsed results of a finished join's children.
--
--   p_job_id, p_owner, p_fencing_token  identify the lease, which must still be valid
--   p_claim_id, p_seen  used to verify the lease after a database failover (see leases/fence.sql)
--   p_name     the join's name
--   p_parsed   an array of {"position", "result", "result_types"}. Positions start at 1
--   p_is_last  false if another call follows, because the results are too large for one
--
-- Returns the step as leasehold.wait would, or no rows if the lease is lost. Safe to repeat: the
-- first outcome that is stored for a child stays.
-- Delete after rc.7: the field "error", with which rc.6 counts a child as dead, and fails the join.
-- Example: select * from leasehold.save_parsed('…', 'worker-7', 3, 'mails/joined', '[{"position": 1, "result": 7}]');
create or replace function leasehold.save_parsed(
  p_job_id uuid,
  p_owner text,
  p_fencing_token bigint,
  p_name text,
  p_parsed jsonb,
  p_is_last boolean default true,
  p_claim_id uuid default null,
  p_seen jsonb default null
)
returns table (state text, result text, result_types text)
language plpgsql
security definer
as $$
#variable_conflict use_column
declare
  v_spawn_id bigint;
  v_bytes int;
  v_refused text;
  r leasehold.job_state;
  t leasehold.steps;
begin
  p_fencing_token := leasehold.fence(p_job_id, p_owner, p_fencing_token, p_claim_id, p_seen);
  r := leasehold.take_lease(p_job_id, p_owner, p_fencing_token, leasehold.lanes('leased'));
  select x.* into t from leasehold.steps x where x.job_id = r.job_id and x.name = p_name and x.kind = 'join' and x.state <> 'open';
  if not found or leasehold.is_closed_job(p_job_id) then
    return;
  end if;
  v_spawn_id := t.options -> 'spawn';
  if t.state = 'done' and t.options ? 'parse' then
    -- Like a dead child's outcome, a parsed result is kept as a copy. Most schemas change nothing,
    -- and then no copy is needed.
    insert into leasehold.children (parent_id, step_id, position, child_id, is_own, state, result, result_types)
    select c.parent_id, t.id, c.position, c.child_id, false, case when p.error is null then c.state else 'dead' end,
      coalesce(p.error, p.result), p.result_types
    from jsonb_to_recordset(p_parsed) p (position int, result jsonb, result_types jsonb, error jsonb)
    cross join lateral (
      select x.* from leasehold.children x where (x.parent_id, x.step_id, x.position) = (t.job_id, v_spawn_id, p.position) offset 0
    ) c
    where c.state = 'succeeded' and (p.error is not null or (p.result, p.result_types) is distinct from (c.result, c.result_types))
    on conflict do nothing;
    if p_is_last then
      v_bytes := leasehold.result_bytes(t.result, t.result_types);
      t.options := t.options - 'parse';
      select json_build_array(leasehold.child_entry(c)) into v_refused
      from leasehold.children c
      where t.options ->> 'on_dead_child' <> 'continue'
        and c.parent_id = t.job_id and c.step_id = t.id and c.state is distinct from 'succeeded' and c.state = 'dead'
      order by c.position
      limit 1;
      if found then
        select 'failed', v_refused, null into t.state, t.result, t.result_types;
      else
        t := leasehold.with_short_list(t);
      end if;
      update leasehold.steps x set (state, result, result_types, options) = (t.state, t.result, t.result_types, t.options)
      where x.job_id = t.job_id and x.name = t.name;
      perform leasehold.add_step_usage(t.job_id, 0, leasehold.result_bytes(t.result, t.result_types) - v_bytes);
    end if;
  end if;
  return query select t.state, t.result, t.result_types;
end
$$;
comment on function leasehold.save_parsed is 'roles: worker; internal';
