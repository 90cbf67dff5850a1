-- Jobs: how a job is added, changed and read.
--
-- A job has rows in three tables:
--   jobs        what the producer gave. Written once, never changed
--   job_state   what the job waits for: its lane, and a time (run_at). Deleted when the job has ended for good
--   job_events  its history: one row per transition, in the transaction of that transition
--
-- Follow one job. enqueue_batch checks it (new_job.sql) and writes all three rows in one statement. The job waits in the lane of
-- its priority until run_at. A worker claims it and reports on it (leases/). When it succeeds, its row in job_state goes, and
-- the last event holds the result. get_job puts the three rows together again. Days later, retention deletes them (upkeep/).
--
-- The producer chooses the id, so a repeated call adds no second job. Keys need locks, and a plain job pays for none:
--   ordering_key  the job starts in the lane "parked", until the earlier jobs of its key have ended (queues/keys.sql)
--   dedup_key     at most one live job has the key (assign_keys, below)
--   unique_key    at most one stored job of a type has the key, live or not
--   debounce_key  becomes a dedup key with "replace", and a delay
--
-- A new option is a field of the type leasehold.new_job and a column of jobs (in a migration), a rule in new_job.sql, a value
-- in this file, and a field in get_job.sql. Schedules then take it too.

-- leasehold.enqueue: adds one job. Call it in your own transaction, from any language, and the job commits together
-- with your rows.
-- Parameters, outcome and errors are those of leasehold.enqueue_batch; error messages call the job jobs[0].
-- After your commit, wake the service. Otherwise the job waits until the service next polls the database, up to an
-- hour:
--   curl -X POST "$LEASEHOLD_URL/v1/wake" -H "Authorization: Bearer $LEASEHOLD_TOKEN"
-- Example: select * from leasehold.enqueue(leasehold.new_job_id(), 'emails', 'email.send', '{"to": "a@example.com"}');
create or replace function leasehold.enqueue(
  p_id uuid,
  p_queue text,
  p_type text,
  p_payload jsonb,
  p_delay_ms bigint default 0,
  p_run_at timestamptz default null,
  p_priority text default 'normal',
  p_max_attempts int default null,
  p_headers jsonb default '{}',
  p_schema_version int default 1,
  p_actor text default session_user,
  p_ordering_key text default null,
  p_dedup_key text default null,
  p_on_duplicate text default 'return',
  p_tags text[] default null,
  p_max_unknown_attempts int default null,
  p_retry_budget_seconds int default null,
  p_escalate_after int default null,
  p_payload_types jsonb default null,
  p_unique_key text default null,
  p_debounce_key text default null,
  p_debounce_seconds double precision default null,
  p_max_wait_seconds double precision default null,
  p_expires_in_seconds double precision default null
)
returns table (
  job_id uuid,
  outcome text,
  queue text,
  type text,
  priority text,
  max_attempts int,
  run_at timestamptz,
  created_at timestamptz
)
language sql
security definer
set search_path = pg_catalog, pg_temp
as $$
  select b.job_id, b.outcome, b.queue, b.type, b.priority, b.max_attempts, b.run_at, b.created_at
  from leasehold.enqueue_batch(
    jsonb_build_array(
      jsonb_build_object(
        'id', p_id,
        'queue', p_queue,
        'type', p_type,
        'payload', p_payload,
        'payload_types', p_payload_types,
        'delay_ms', p_delay_ms,
        'run_at', p_run_at,
        'priority', p_priority,
        'max_attempts', p_max_attempts,
        'headers', p_headers,
        'schema_version', p_schema_version,
        'ordering_key', p_ordering_key,
        'dedup_key', p_dedup_key,
        'on_duplicate', p_on_duplicate,
        'unique_key', p_unique_key,
        'debounce_key', p_debounce_key,
        'debounce_seconds', p_debounce_seconds,
        'max_wait_seconds', p_max_wait_seconds,
        'expires_in_seconds', p_expires_in_seconds,
        'tags', to_jsonb(p_tags),
        'max_unknown_attempts', p_max_unknown_attempts,
        'retry_budget_seconds', p_retry_budget_seconds,
        'escalate_after', p_escalate_after
      )
    ),
    p_actor
  ) b
$$;
comment on function leasehold.enqueue is 'roles: producer; front: after require_autocommit(p_queue): queue';

-- leasehold.enqueue_batch: adds up to 1,000 jobs, all or none.
--
--   p_jobs   a JSON array of objects:
--              id              UUID version 7, within a day of the database clock. Create it once and keep it: a repeat
--                              with the same id does not add a second job
--              queue, type     1 to 128 characters, no control characters, no white space at either end
--              payload         any JSON value up to 1 MiB and 60 levels
--              payload_types   which of its values a handler gets as a Date or another type, such as {"at": "Date"}. They count
--                              as part of its size. A repeat with the same id keeps those of the first call
--              delay_ms        0 to 366 days in milliseconds (default 0); or
--              run_at          a time, at most 366 days ahead; the past means now
--              priority        urgent, high, normal (default) or low
--              max_attempts, max_unknown_attempts   1 to 100 (default: the queue's)
--              escalate_after  1 to 100: if the queue escalates, the job needs a person after this many failed attempts
--                              (default: the queue's)
--              retry_budget_seconds  up to 366 days: no retry starts later than this after the job was first due
--              headers         a small JSON object, e.g. the trace (default {})
--              defaults        the values in the payload that a schema has filled in (see leasehold.with_defaults). A
--                              repeat with the same id may have other values there
--              schema_version  of the payload, 1 and up (default 1)
--              ordering_key    jobs with the same key run one after another, in the order in which they were added
--              dedup_key       at most one live job per key
--              on_duplicate    what to do when a live job has the dedup key. return (default): return that job.
--                              replace: cancel it and add this one. If it is already running, it continues, and this
--                              one starts after it
--              unique_key      any text of 1 to 200 characters: one job per queue, type and key, until retention deletes it
--              debounce_key, debounce_seconds  the job waits this long, and a later job with the same type and key replaces it
--              max_wait_seconds  with these: the last job is due no later than this after the first one was added
--              expires_in_seconds  no attempt starts later than this after the job was first due (see expire.sql)
--              tags            up to 20 texts of 1 to 100 characters
--   p_actor  who adds them, 1 to 200 characters
--
-- The result is the same as if the jobs were added one after another. So a later job may replace an earlier one of the
-- same batch. The earlier one is then created, and ends at once as cancelled.
--
-- Returns one row per job, in the given order. The outcome is one of:
--   created
--   exists     a job with this id, queue, type and payload exists already. Nothing changed
--   duplicate  another job has the unique key, or a live one the dedup key. Nothing was stored, and the row describes that job
-- An unknown queue is created with default settings. Raises LH001 with the job and the rule that it breaks, also for an
-- unknown option. Raises LH002 when an id belongs to another job; the error shows nothing of that job.
-- At repeatable read, a job that was committed after the snapshot cannot be returned. If it has the unique key, Postgres raises
-- serialization_failure, and the next try of the transaction gets duplicate.
-- Keys are locked before rows and always in the same order, so that two batches wait for each other instead of
-- deadlocking. A batch without keys takes no such locks.
-- Example:
--   select * from leasehold.enqueue_batch('[{"id": "…", "queue": "emails", "type": "email.send", "payload": {}}]', 'shop');
create or replace function leasehold.enqueue_batch(p_jobs jsonb, p_actor text)
returns table (
  job_id uuid,
  outcome text,
  queue text,
  type text,
  priority text,
  max_attempts int,
  run_at timestamptz,
  created_at timestamptz
)
language plpgsql
security definer
set search_path = pg_catalog, pg_temp
set plan_cache_mode = force_generic_plan
set enable_seqscan = off
set jit = off
set enable_bitmapscan = off
set enable_hashjoin = off
set enable_mergejoin = off
as $$
#variable_conflict use_column
declare
  v_now timestamptz;
  v_needs record;
  v_problem text;
  v_new uuid[];
  v_all_new boolean;
  v_key_seq bigint;
  -- The events of this call have higher ids.
  v_event_id bigint;
  -- The queues of the batch, and their settings. Arrays are cheaper than a join per job.
  v_queues text[];
  v_attempts int[];
  v_unknown_attempts int[];
  v_budgets int[];
  -- The results of leasehold.assign_keys.
  v_duplicates jsonb;
  v_changed jsonb;
  v_replaced jsonb;
  v_indexes jsonb;
  v_inherited jsonb;
  v_waits jsonb;
  v_debounced jsonb;
begin
  if jsonb_typeof(p_jobs) is distinct from 'array' or jsonb_array_length(p_jobs) not between 1 and 1000 then
    raise exception using errcode = 'LH001', message = 'jobs: give an array of 1 to 1000 jobs';
  end if;
  if p_actor is null or char_length(p_actor) not between 1 and 200 then
    raise exception using errcode = 'LH001', message = 'actor: give 1 to 200 characters';
  end if;

  -- Get the transaction id before reading the clock: claim floors rely on this order.
  perform pg_current_xact_id();
  v_now := clock_timestamp();

  v_needs := leasehold.check_new_jobs(p_jobs, v_now);
  loop
    select array_agg(q.name), array_agg(q.max_attempts), array_agg(q.max_unknown_attempts), array_agg(q.retry_budget_seconds)
    into v_queues, v_attempts, v_unknown_attempts, v_budgets
    from leasehold.queues q
    where q.name = any (v_needs.queues);
    exit when v_queues @> v_needs.queues;
    -- Each insert makes a trigger count all queues (leasehold.check_queue_limit), so insert only when one is missing.
    insert into leasehold.queues (name) select distinct unnest(v_needs.queues) order by 1 on conflict do nothing;
  end loop;
  if v_needs.may_be_duplicates then
    if v_needs.has_debounce then
      select jsonb_agg(
        case when i.job ->> 'debounce_key' is null then i.job else i.job || jsonb_build_object(
          'dedup_key', leasehold.debounce_dedup_key(i.job ->> 'type', i.job ->> 'debounce_key'), 'on_duplicate', 'replace'
        ) end
        order by i.ord
      )
      into p_jobs
      from jsonb_array_elements(p_jobs) with ordinality i (job, ord);
    end if;
    -- A replaced or expired job leaves its ordering key, which may differ from that of the new job. So lock that key too.
    perform leasehold.lock_keys(v_needs.key_locks || array(
      select leasehold.key_lock_id('ordering', s.queue, s.ordering_key)
      from jsonb_to_recordset(p_jobs) as i (queue text, dedup_key text, on_duplicate text)
      join leasehold.job_state s on s.queue = i.queue and s.dedup_key = i.dedup_key
      where (i.on_duplicate = 'replace' or s.expires_at is not null) and s.ordering_key is not null
    ));
    select * into v_duplicates, v_changed, v_replaced, v_indexes, v_inherited, v_waits, v_debounced
    from leasehold.assign_keys(p_jobs, v_now, p_actor);
  elsif v_needs.key_locks is not null then
    perform leasehold.lock_keys(v_needs.key_locks);
  end if;

  v_key_seq := case when v_needs.key_locks is not null then nextval('leasehold.ordering_key_seq') end;
  v_event_id := nextval('leasehold.job_event_id');

  -- One statement writes all tables. If all jobs are new and have no keys, it also gives the result.
  return query
  with input as materialized (
    select
      i.*,
      coalesce(i.priority, 'normal') as final_priority,
      coalesce(i.max_attempts, v_attempts[array_position(v_queues, i.queue)]) as final_attempts,
      greatest(
        v_now, coalesce(i.run_at, v_now + i.delay_ms * interval '1 millisecond'),
        case when i.debounce_key is not null then (v_debounced[i.id::text] ->> 'due_at')::timestamptz end
      ) + (i.ordinality - 1) * interval '1 microsecond' as final_run_at
    from jsonb_populate_recordset(null::leasehold.new_job, p_jobs) with ordinality i
    where v_duplicates is null or not v_duplicates ? i.id::text
  ),
  new_jobs as (
    -- Insert in the order of ids, so that two batches with the same ids wait for each other instead of deadlocking.
    insert into leasehold.jobs
      (id, queue, type, payload, payload_types, headers, schema_version, home_lane, max_attempts, max_unknown_attempts,
        retry_budget_seconds, escalate_after, ordering_key, dedup_key, unique_key, debounce_until, expires_in_seconds,
        key_seq, tags, run_at, created_at, created_by)
    select
      n.id, n.queue, n.type, coalesce(n.payload, 'null'), n.payload_types,
      coalesce(n.headers, '{}'), coalesce(n.schema_version, 1),
      leasehold.priority_lane(n.final_priority), n.final_attempts, n.max_unknown_attempts, n.retry_budget_seconds,
      n.escalate_after, n.ordering_key, n.dedup_key, n.unique_key,
      case when n.debounce_key is not null then (v_debounced[n.id::text] ->> 'until')::timestamptz end, n.expires_in_seconds,
      case
        when n.ordering_key is not null then coalesce((v_inherited ->> n.id::text)::bigint,
          v_key_seq + coalesce((v_indexes ->> n.id::text)::bigint, n.ordinality) - 1)
      end,
      case when n.tags is not null then array(select distinct jsonb_array_elements_text(n.tags) order by 1) end,
      n.final_run_at, v_now, p_actor
    from input n
    order by n.id, n.ordinality
    on conflict do nothing
    returning id, expires_in_seconds, queue, run_at, max_attempts, max_unknown_attempts, retry_budget_seconds, home_lane, ordering_key,
      dedup_key, key_seq, tags, leasehold.response_bytes(payload) + leasehold.response_bytes(payload_types)
        + leasehold.response_bytes(nullif(headers, '{}')) as response_bytes
  ),
  new_state as (
    -- A job with an ordering key starts parked. The call of unpark below releases the next jobs of the key, in
    -- order.
    insert into leasehold.job_state
      (job_id, run_at, max_attempts, max_unknown_attempts, retry_until, lane, home_lane, queue, ordering_key, dedup_key,
        key_seq, expires_at, after_job_id, response_bytes)
    select
      j.id, greatest(j.run_at, (v_waits[j.id::text] ->> 'until')::timestamptz), j.max_attempts,
      coalesce(j.max_unknown_attempts, v_unknown_attempts[array_position(v_queues, j.queue)]),
      j.run_at + coalesce(j.retry_budget_seconds, v_budgets[array_position(v_queues, j.queue)]) * interval '1 second',
      case when j.ordering_key is null then j.home_lane else leasehold.lane('parked') end,
      j.home_lane, j.queue, j.ordering_key, j.dedup_key, j.key_seq, j.run_at + j.expires_in_seconds * interval '1 second',
      (v_waits[j.id::text] ->> 'job_id')::uuid, j.response_bytes
    from new_jobs j
    where v_replaced is null or not v_replaced ? j.id::text
  ),
  new_tags as (
    insert into leasehold.job_tags (tag, job_id, queue)
    select unnest(j.tags), j.id, j.queue
    from new_jobs j
    where j.tags is not null
  ),
  new_events as (
    insert into leasehold.job_events (job_id, at, type, actor)
    select j.id, v_now, 'created', p_actor
    from new_jobs j
  )
  select n.id, 'created', n.queue, n.type, n.final_priority, n.final_attempts, n.final_run_at, v_now
  from input n
  where v_needs.key_locks is null and (select count(*) from new_jobs) = jsonb_array_length(p_jobs);
  if found then
    return;
  end if;

  v_new := array(
    select e.job_id from leasehold.job_events e where e.xact_id = leasehold.log_xact_id() and e.id > v_event_id and e.type = 'created'
  );
  if v_replaced is not null then
    insert into leasehold.job_events (job_id, at, type, actor, fencing_token, attempt, details)
    select g.id::uuid, v_now, 'cancelled', p_actor, 0, 0, jsonb_build_object('reason', 'replaced', 'by', g.by)
    from jsonb_each_text(v_replaced) g (id, by)
    where g.id::uuid = any (v_new);
  end if;
  perform leasehold.unpark(k.queue, k.ordering_key, p_actor)
  from (
    select distinct i.queue, i.ordering_key
    from jsonb_to_recordset(p_jobs) as i (queue text, ordering_key text)
    where i.ordering_key is not null
  ) k;

  if v_debounced is not null then
    -- A job whose longest wait is over takes the position of the job that it replaces. At the end of a busy queue, steady input
    -- would never let it start. Claim floors stay right, because one commit swaps two rows with the same lane and time.
    update leasehold.job_state s
    set run_at = (d.value -> 'position' ->> 'run_at')::timestamptz
    from jsonb_each(v_debounced) d
    where s.job_id = d.key::uuid and s.lane + 0 = (d.value -> 'position' ->> 'lane')::int and s.run_at <= clock_timestamp() + interval '1 ms';
  end if;

  -- This is a new statement, so it also sees jobs that a concurrent call with the same ids has just committed.
  v_all_new := cardinality(v_new) = jsonb_array_length(p_jobs);
  if not v_all_new then
    select format('jobs[%s].id', i.ordinality - 1)
    into v_problem
    from jsonb_populate_recordset(null::leasehold.new_job, p_jobs) with ordinality i
    join leasehold.jobs j on j.id = i.id
    where (j.queue, j.type, leasehold.with_defaults(j.payload, i.defaults)) is distinct from (i.queue, i.type, coalesce(i.payload, 'null'))
    limit 1;
    if v_problem is not null then
      raise exception using
        errcode = 'LH002',
        message = format('%s: this id already belongs to a job with another queue, type or payload', v_problem),
        hint = 'Use a new id for a new job. To repeat an enqueue, send exactly the same content.';
    end if;
  end if;

  return query
  select
    j.id,
    case
      when v_duplicates ? i.id::text then 'duplicate'
      when v_all_new or i.id = any (v_new) then 'created'
      else 'exists'
    end,
    j.queue,
    j.type,
    leasehold.lane_priority(coalesce((v_changed -> i.id::text ->> 'lane')::smallint, j.home_lane)),
    j.max_attempts,
    coalesce((v_changed -> i.id::text ->> 'run_at')::timestamptz, j.run_at),
    j.created_at
  from rows from (jsonb_to_recordset(p_jobs) as (id uuid)) with ordinality as i (id, ord)
  join leasehold.jobs j on j.id = coalesce((v_duplicates ->> i.id::text)::uuid, i.id)
  order by i.ord;
end
$$;
comment on function leasehold.enqueue_batch is $$
  roles: producer;
  front: after require_autocommit(p_jobs -> 0 ->> 'queue'): queue of leasehold_front.queue_of_batch(p_jobs)
$$;

-- leasehold.assign_keys: decides which new jobs of a batch get their keys, in the order of the batch. A new job is a duplicate
-- if a stored job has its unique key, or a live job its dedup key. With on_duplicate = replace, it takes over the dedup key
-- instead, and so it does from a job that will expire. The other job may come from the same batch. The caller holds the locks
-- of the keys. Internal: enqueue_batch and spawn call it.
--
--   p_reads_only  only find the duplicates, and lock no row of a live job. No job may have on_duplicate = replace
--
-- A job that is replaced while it is running continues, because it may have read old data already, and the new job starts
-- after it. It is not tried again: its columns cancel_requested_by and cancel_reason say so. cancel_requested_at stays
-- null, so that its worker is not asked to stop.
--
-- Returns JSON objects by the id of the new job:
--   duplicates  the job that has the key; the new job is not stored
--   changed     for a duplicate: due time and lane of the live job, which may have changed since it was added
--   replaced    the later job of this batch that replaced it; it is stored, and ends at once as cancelled
--   indexes     the index in the batch of the job that it replaced
--   inherited   the position in the ordering key of the job that it replaced
--   waits       the running job that it waits for (job_id), and the latest end of that attempt (until)
--   debounced   when it is due (due_at), the end of its longest wait (until), and the lane and time that it takes over (position)
create or replace function leasehold.assign_keys(
  p_jobs jsonb,
  p_now timestamptz,
  p_actor text,
  p_reads_only boolean default false,
  out duplicates jsonb,
  out changed jsonb,
  out replaced jsonb,
  out indexes jsonb,
  out inherited jsonb,
  out waits jsonb,
  out debounced jsonb
)
language plpgsql
set search_path = pg_catalog, pg_temp
as $$
declare
  v_wanted record;
  -- Per dedup key: the job of this batch that has it so far. Only for keys that occur more than once in the batch.
  v_holders jsonb := '{}';
  v_holder jsonb;
  -- The same for unique keys.
  v_firsts jsonb := '{}';
  v_first uuid;
  v_has_expired boolean;
  r leasehold.job_state;
begin
  duplicates := '{}';
  inherited := '{}';
  for v_wanted in
    select
      i.*,
      i.ord as index,
      null::bigint as key_seq,
      null::uuid as after_job_id,
      null::timestamptz as until,
      null::jsonb as position,
      jsonb_build_array(i.queue, i.dedup_key)::text as key,
      i.dedup_key is not null and count(*) over (partition by i.queue, i.dedup_key) > 1 as is_shared,
      case when i.unique_key is not null and count(*) over (partition by i.queue, i.type, i.unique_key) > 1
        then jsonb_build_array(i.queue, i.type, i.unique_key)::text end as shared_unique_key
    from (
      select distinct on (i.id) i.id, i.queue, i.type, i.dedup_key, i.ordering_key, i.on_duplicate, i.unique_key, i.debounce_seconds,
        i.max_wait_seconds, i.ordinality as ord
      from jsonb_populate_recordset(null::leasehold.new_job, p_jobs) with ordinality i
      order by i.id, i.ordinality
    ) i
    where (i.dedup_key is not null or i.unique_key is not null)
      and not exists (select 1 from leasehold.jobs j where j.id = i.id)
    order by i.ord
  loop
    if v_wanted.unique_key is not null then
      -- The lock keeps retention from deleting the job before the caller has read it.
      v_first := coalesce((v_firsts ->> v_wanted.shared_unique_key)::uuid, (
        select j.id from leasehold.jobs j
        where j.queue = v_wanted.queue and j.type = v_wanted.type and j.unique_key = v_wanted.unique_key
        for key share
      ));
      if v_first is not null then
        duplicates := duplicates || jsonb_build_object(v_wanted.id, v_first);
        continue;
      end if;
    end if;
    v_holder := v_holders -> v_wanted.key;
    if v_holder is not null then
      if v_wanted.on_duplicate is distinct from 'replace' then
        duplicates := duplicates || jsonb_build_object(v_wanted.id, v_holder ->> 'id');
        continue;
      end if;
      replaced := coalesce(replaced, '{}') || jsonb_build_object(v_holder ->> 'id', v_wanted.id);
      v_wanted.after_job_id := v_holder ->> 'after_job_id';
      v_wanted.until := v_holder ->> 'until';
      v_wanted.position := v_holder -> 'position';
      if v_holder ->> 'ordering_key' = v_wanted.ordering_key then
        v_wanted.index := v_holder ->> 'index';
        v_wanted.key_seq := v_holder ->> 'key_seq';
      end if;
    elsif v_wanted.dedup_key is not null then
      select s.* into r from leasehold.job_state s where s.queue = v_wanted.queue and s.dedup_key = v_wanted.dedup_key;
      v_has_expired := leasehold.will_expire(r, p_now);
      if p_reads_only then
        if r.job_id is not null and not v_has_expired then
          duplicates := duplicates || jsonb_build_object(v_wanted.id, r.job_id);
          continue;
        end if;
      elsif v_wanted.on_duplicate = 'replace' or v_has_expired then
        -- The caller has this lock already, unless another job has got the dedup key in the meantime.
        perform pg_advisory_xact_lock(leasehold.key_lock_id('ordering', s.queue, s.ordering_key))
        from leasehold.job_state s
        where s.queue = v_wanted.queue and s.dedup_key = v_wanted.dedup_key and s.ordering_key is not null;
        -- If the job with the key waits for a running one, lock that first, as leasehold.start_replacement does.
        perform 1
        from leasehold.job_state a
        where a.job_id = (
          select s.after_job_id from leasehold.job_state s
          where s.queue = v_wanted.queue and s.dedup_key = v_wanted.dedup_key
        )
        for no key update;
      end if;
      r := null;
      select s.* into r
      from leasehold.job_state s
      where s.queue = v_wanted.queue and s.dedup_key = v_wanted.dedup_key and not p_reads_only
      for no key update;
      if r.job_id is not null then
        v_has_expired := v_has_expired and leasehold.will_expire(r, p_now);
        if v_wanted.on_duplicate is distinct from 'replace' and not v_has_expired then
          duplicates := duplicates || jsonb_build_object(v_wanted.id, r.job_id);
          if r.lane > leasehold.lane('leased') then
            changed := coalesce(changed, '{}')
              || jsonb_build_object(v_wanted.id, jsonb_build_object('run_at', r.run_at, 'lane', r.home_lane));
          end if;
          continue;
        end if;
        if r.lane = leasehold.lane('leased') then
          v_wanted.after_job_id := r.job_id;
          update leasehold.job_state s
          set dedup_key = null,
            cancel_requested_by = coalesce(s.cancel_requested_by, p_actor),
            cancel_reason = case when s.cancel_requested_by is null then 'replaced by ' || v_wanted.id else s.cancel_reason end
          where s.job_id = r.job_id;
        else
          v_wanted.after_job_id := r.after_job_id;
          delete from leasehold.job_state s where s.job_id = r.job_id;
          insert into leasehold.job_events (job_id, at, type, actor, fencing_token, attempt, details)
          values (r.job_id, p_now, 'cancelled', case when v_has_expired then 'leasehold' else p_actor end, r.fencing_token, r.attempt,
            case when v_has_expired then '{"reason": "expired"}' else jsonb_build_object('reason', 'replaced', 'by', v_wanted.id) end);
          perform leasehold.end_links(r, 'cancelled', p_actor);
          -- The longest wait begins again once a job has been claimed.
          if v_wanted.debounce_seconds is not null and r.fencing_token = 0 and not v_has_expired then
            v_wanted.until := (select j.debounce_until from leasehold.jobs j where j.id = r.job_id);
            if v_wanted.until <= p_now and r.run_at <= p_now and r.lane <= leasehold.lane('low') then
              v_wanted.position := jsonb_build_object('lane', r.lane, 'run_at', r.run_at);
            end if;
          end if;
          if r.ordering_key = v_wanted.ordering_key and not v_has_expired then
            v_wanted.key_seq := r.key_seq;
          elsif r.ordering_key is not null then
            perform leasehold.unpark(r.queue, r.ordering_key, p_actor);
          end if;
        end if;
      end if;
    end if;
    if v_wanted.shared_unique_key is not null then
      v_firsts := v_firsts || jsonb_build_object(v_wanted.shared_unique_key, v_wanted.id);
    end if;
    if v_wanted.debounce_seconds is not null then
      v_wanted.until := least(v_wanted.until, p_now + v_wanted.max_wait_seconds * interval '1 second', 'infinity');
      debounced := coalesce(debounced, '{}') || jsonb_build_object(v_wanted.id, jsonb_build_object(
        'due_at', least(p_now + v_wanted.debounce_seconds * interval '1 second', v_wanted.until),
        'until', v_wanted.until,
        'position', v_wanted.position
      ));
    end if;
    if v_wanted.after_job_id is not null then
      waits := coalesce(waits, '{}') || jsonb_build_object(v_wanted.id, (
        select jsonb_build_object('job_id', s.job_id, 'until', s.run_deadline_at)
        from leasehold.job_state s
        where s.job_id = v_wanted.after_job_id
      ));
    end if;
    if v_wanted.is_shared then
      v_holders := v_holders || jsonb_build_object(v_wanted.key, to_jsonb(v_wanted));
    end if;
    if v_wanted.key_seq is not null then
      inherited := inherited || jsonb_build_object(v_wanted.id, v_wanted.key_seq);
    elsif v_wanted.index <> v_wanted.ord then
      indexes := coalesce(indexes, '{}') || jsonb_build_object(v_wanted.id, v_wanted.index);
    end if;
  end loop;
end
$$;
