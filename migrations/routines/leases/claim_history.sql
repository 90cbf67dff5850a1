-- leasehold.claim_history: tells whoever has just claimed these jobs what happened to them before, so that the next worker doesn't
-- repeat what an earlier one has done. Only claims through the API call it, and only for jobs that were claimed before.
--
--   p_owner    the lease holder. A job that it doesn't hold gets no row
--   p_job_ids  a JSON array of up to 100 ids
--
-- Returns a row for each job, with {"status", "entries"} as `claimHistory` in shared/api/claims.ts describes it. Each type of entry
-- is limited separately, so that a run of releases can't push out a failure or a question.
-- Example: select * from leasehold.claim_history('agent-7', '["…"]');
create or replace function leasehold.claim_history(p_owner text, p_job_ids jsonb)
returns table (job_id uuid, history jsonb)
language plpgsql
stable
security definer
as $$
#variable_conflict use_column
declare
  v_most_events constant int := 5000;
  v_most_per_type constant int := 10;
  v_most_bytes int;
begin
  perform leasehold.check_range('job_ids', jsonb_array_length(p_job_ids), 1, 100);
  perform leasehold.require_open_job(i::uuid) from jsonb_array_elements_text(p_job_ids) i;
  v_most_bytes := least(65536, 2097152 / jsonb_array_length(p_job_ids));
  return query
  select i.id::uuid, (
    with events as materialized (
      select e.id, e.at, e.type, e.actor, e.fencing_token, e.details, e.error
      from leasehold.job_events e where e.job_id = i.id::uuid order by e.id desc limit v_most_events
    ),
    notable as (
      select e.id, k.type, e.error ->> 'code' as code, jsonb_build_object(
        'at', leasehold.iso(e.at),
        -- Whoever notices an expired lease writes its event, so that event names the holder separately.
        'by', coalesce(e.details ->> 'owner', e.actor),
        'text', left(case k.type
          when 'failed' then e.error ->> 'message'
          when 'lease_expired' then e.progress
          else coalesce(e.details ->> 'question', e.details ->> 'note', e.details ->> 'reason')
        end, 4000)
      ) as entry
      from (
        select x.*, lag(x.details ->> 'progress') over (partition by x.fencing_token order by x.id) as progress
        from events x
        where x.type in ('failed', 'released', 'snoozed', 'lease_expired', 'retried', 'heartbeat', 'progressed') or x.details ? 'question'
      ) e
      cross join lateral (select case e.type when 'escalated' then 'asked' else e.type end) k (type)
      -- A person who only looks at an escalated job also claims and releases it.
      where e.type not in ('heartbeat', 'progressed') and (e.details ->> 'lane' = 'human' and e.details ->> 'reason' is null) is not true
    ),
    -- A job that has asked waits until a person sends it back, so the retry that follows a question is its answer.
    paired as (
      select n.*, case when n.type = 'asked' then lead(n.entry) over turns end as answer,
        n.type = 'retried' and lag(n.type) over turns = 'asked' as is_answer
      from notable n
      window turns as (partition by n.type in ('asked', 'retried') order by n.id)
    ),
    ranked as (
      select p.id, p.type, row_number() over (partition by p.type order by p.id desc) as rank,
        p.entry || jsonb_build_object('type', p.type) || case
          when p.type = 'failed' then jsonb_build_object('code', left(p.code, 200))
          when p.answer is not null then jsonb_build_object('answer', p.answer)
          else '{}'
        end as entry
      from paired p
      where p.is_answer is not true
    ),
    sized as (
      select r.*, sum(octet_length(r.entry::text)) over (order by r.rank, r.id desc) <= v_most_bytes as fits
      from ranked r
      where r.rank <= v_most_per_type or r.type = 'asked'
    )
    select jsonb_build_object(
      'status', case when count(*) < (select count(*) from ranked) or (select count(*) from events) = v_most_events
        then 'truncated' else 'complete' end,
      'entries', coalesce(jsonb_agg(z.entry order by z.id), '[]')
    )
    from sized z
    where z.fits
  )
  from jsonb_array_elements_text(p_job_ids) i (id)
  where (select s.owner from leasehold.job_state s where s.job_id = i.id::uuid) = p_owner;
end
$$;
comment on function leasehold.claim_history is 'roles: worker, operator; internal';
