-- Actions in the app's transaction, or in its list of queries. A list commits before the app sees
-- any result, so each of these routines both finds its jobs and changes them.
--
-- A reference is a job's id as a JSON string, or a key as leasehold.find_by_keys takes it. A JSON
-- null refers to no job. The caller sends it in place of text that isn't a UUID.

-- leasehold.lock_job_keys: calls leasehold.lock_job_key for each reference that has a dedup or
-- debounce key. A later statement then sees the job of a transaction that we had to wait for.
-- Returns how many there were.
-- Example: select leasehold.lock_job_keys('[{"queue": "orders", "dedup_key": "order-17"}]');
create or replace function leasehold.lock_job_keys(p_keys jsonb) returns int
language sql
security definer
as $$
  select count(leasehold.lock_job_key(k ->> 'queue', k ->> 'type', k ->> 'dedup_key', k ->> 'debounce_key'))::int
  from jsonb_array_elements(p_keys) k
  where coalesce(k ->> 'dedup_key', k ->> 'debounce_key') is not null
$$;
comment on function leasehold.lock_job_keys is 'roles: operator; internal';

-- leasehold.find_referenced: returns the jobs of each reference, with its index in "at". The newest
-- has the lowest "place". For p_stopped, see leasehold.find_by_keys. Internal.
create or replace function leasehold.find_referenced(p_jobs jsonb, p_stopped text default null)
returns table (at int, id uuid, place bigint)
language sql
stable
as $$
  select r.nth::int - 1, (r.job #>> '{}')::uuid, 1::bigint
  from jsonb_array_elements(p_jobs) with ordinality r (job, nth)
  where jsonb_typeof(r.job) = 'string'
  union all
  select * from leasehold.find_by_keys((
    select jsonb_agg(case jsonb_typeof(r.job) when 'object' then r.job else '{}' end order by r.nth)
    from jsonb_array_elements(p_jobs) with ordinality r (job, nth)
  ), p_stopped) with ordinality
  where p_jobs @? '$[*].queue'
$$;

-- leasehold.reschedule_by_reference: calls leasehold.edit_job for the newest job of a reference.
-- Returns no row if there is none.
-- Example: select * from leasehold.reschedule_by_reference('{"queue": "orders", "dedup_key": "order-17"}', now(), null, 'maria');
create or replace function leasehold.reschedule_by_reference(p_job jsonb, p_run_at timestamptz, p_priority text, p_actor text)
returns table (job_id uuid, outcome text)
language plpgsql
security definer
as $$
begin
  perform leasehold.lock_job_keys(jsonb_build_array(p_job));
  select f.id into job_id from leasehold.find_referenced(jsonb_build_array(p_job)) f order by f.place limit 1;
  if found then
    outcome := leasehold.edit_job(job_id, p_run_at, p_priority, p_actor);
    return next;
  end if;
end
$$;
comment on function leasehold.reschedule_by_reference is 'roles: operator; internal';

-- leasehold.signal_by_reference: sends a signal to the job of a reference. The other parameters and
-- the result are as in leasehold.signal. Returns no row if the lookup finds no job.
--
-- It runs with the caller's rights, because a signaler may look up a key only if it is also a
-- reader. Postgres checks that when a statement runs, so each lookup has a statement of its own.
-- Example: select * from leasehold.signal_by_reference('{"queue": "orders", "dedup_key": "order-17"}', 'paid', gen_random_uuid(), 'maria');
create or replace function leasehold.signal_by_reference(
  p_job jsonb, p_name text, p_signal_id uuid, p_actor text, p_payload json default null, p_payload_types jsonb default null
)
returns table (outcome text, job_id uuid, queue text, is_due boolean)
language plpgsql
set search_path = pg_catalog, pg_temp
set jit = off
-- The migrator adds the settings of an entry point only to a "security definer" function.
set enable_seqscan = off
as $$
declare
  v_job_id uuid;
begin
  if p_job ? 'dedup_key' then
    if p_job ? 'type' then
      -- A dedup key applies to a whole queue, so it may belong to a job of another type.
      perform from leasehold.find_by_key(p_job ->> 'queue', p_dedup_key => p_job ->> 'dedup_key') k where k.type <> p_job ->> 'type';
      if found then
        return;
      end if;
    end if;
    return query
    select s.outcome, s.job_id, s.queue, s.is_due
    from leasehold.signal_by_key(p_job ->> 'queue', p_job ->> 'dedup_key', p_name, p_payload, p_signal_id, p_actor, p_payload_types) s;
    return;
  elsif jsonb_typeof(p_job) = 'object' then
    select k.job_id into v_job_id from leasehold.find_by_keys(jsonb_build_array(p_job)) k limit 1;
  else
    v_job_id := p_job #>> '{}';
  end if;
  if v_job_id is not null then
    return query
    select s.outcome, s.job_id, s.queue, s.is_due
    from leasehold.signal(v_job_id, p_name, p_payload, p_signal_id, p_actor, p_payload_types) s;
  end if;
end
$$;
comment on function leasehold.signal_by_reference is 'roles: signaler; internal';

-- leasehold.cancel_selected: cancels the jobs of some references, or all that match a filter.
--
--   p_jobs     a JSON array of references, or null to use p_filter
--   p_filter   as for leasehold.find_jobs
--   p_options  {"is_dead", "reason", "unless_started", "skip_undos", "dry_run", "expected_count", "needs_queue"}
--
-- Raises LH013 (see leasehold.reject_list) if the filter doesn't match expected_count jobs, or if
-- it matches none and the queue named by needs_queue doesn't exist. Returns an object with:
--   matches, changes  how many jobs were selected, and how many of those were changed
--   found             [index of a reference, id] for each of its jobs
--   outcomes          [{"id", "outcome"}]. For a filter, only of up to 1,000 jobs that weren't changed
--   effects           those of leasehold.cancel_effects
-- Example: select leasehold.cancel_selected(null, '{"tag": "user:7"}', '{}', 'maria');
create or replace function leasehold.cancel_selected(
  p_jobs jsonb default null, p_filter jsonb default null, p_options jsonb default '{}', p_actor text default session_user
)
returns jsonb
language plpgsql
security definer
as $$
declare
  v_is_dead constant boolean := p_options @> '{"is_dead": true}';
  v_unless_started constant boolean := p_options @> '{"unless_started": true}';
  v_skip_undos constant boolean := p_options @> '{"skip_undos": true}';
  v_expected constant int := p_options ->> 'expected_count';
  v_ids uuid[] := '{}';
  v_found jsonb := '[]';
  v_page jsonb;
  v_effects jsonb;
  v_outcomes jsonb;
begin
  if p_jobs is not null then
    perform leasehold.lock_job_keys(p_jobs) where not v_is_dead;
    with targets as materialized (
      select * from leasehold.find_referenced(p_jobs, case when v_is_dead then 'first' else 'fallback' end)
    )
    select array(select t.id from targets t group by 1 order by min(array[t.at, t.place])),
      to_jsonb(array(select jsonb_build_array(t.at, t.id) from targets t order by t.at, t.place))
    into v_ids, v_found;
  else
    loop
      v_page := leasehold.find_jobs(p_filter, 5000, (v_page ->> 'next_cursor')::uuid);
      v_ids := v_ids || array(select jsonb_array_elements_text(v_page -> 'ids')::uuid);
      exit when v_page ->> 'next_cursor' is null;
    end loop;
    if v_ids = '{}' and p_options ? 'needs_queue' and leasehold.queue_document(p_options ->> 'needs_queue') is null then
      perform leasehold.reject_list(jsonb_build_object('missing', 'queue', 'name', p_options -> 'needs_queue'));
    elsif cardinality(v_ids) <> v_expected then
      perform leasehold.reject_list(jsonb_build_object('count', cardinality(v_ids), 'expected', v_expected));
    end if;
  end if;
  v_effects := case when not v_unless_started then leasehold.cancel_effects(to_jsonb(v_ids)) end;

  if p_options @> '{"dry_run": true}' then
    null;
  elsif v_is_dead then
    select jsonb_agg(jsonb_build_object('id', d.job_id, 'outcome', d.outcome)) into v_outcomes
    from unnest(v_ids) c (id), leasehold.job_queues(jsonb_build_array(c.id)) k,
      leasehold.cancel_dead(jsonb_build_array(k.job_id), p_options ->> 'reason', p_actor, null, v_skip_undos) d;
  else
    -- The newest job goes first, so that it can't start when the job ahead of it is cancelled.
    select jsonb_agg(jsonb_build_object('id', c.id, 'outcome', d.outcome)) into v_outcomes
    from unnest(v_ids) c (id),
      leasehold.cancel_at_commit(c.id, p_actor, p_options ->> 'reason', v_unless_started, v_skip_undos) d (outcome);
  end if;
  return (
    with done as (
      select o, o ->> 'outcome' in ('cancelled', 'cancel_requested') as is_change from jsonb_array_elements(v_outcomes) o
    )
    select jsonb_build_object(
      'matches', cardinality(v_ids), 'changes', (select count(*) from done d where d.is_change), 'found', v_found, 'effects', v_effects,
      'outcomes', array(select d.o from done d where p_jobs is not null or not d.is_change limit case when p_jobs is null then 1000 end)
    )
  );
end
$$;
comment on function leasehold.cancel_selected is 'roles: operator; internal';
