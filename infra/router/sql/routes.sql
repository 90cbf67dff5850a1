-- The bodies of the routines at the shard router whose route is "by hand". Each begins with a line that names its routine.

-- route apply_declarations
-- Gives each database its share. If one is down, the others still get theirs, and then the call fails, so that it is repeated.
declare
  v_names constant text[] := array(select jsonb_object_keys(p_schedules));
  v_found constant record := leasehold_router.find_schedules(v_names);
  -- The queue of each schedule. Unlike the declared one, it includes changes that people have made.
  v_queues jsonb := '{}';
  v_rows leasehold_proxy.declare_share[] := '{}';
  v_database text;
  s record;
begin
  for s in select p.key as name, p.value as new, v_found.schedules -> p.key as old from jsonb_each(p_schedules) p loop
    -- It may exist in the database that is down.
    continue when s.old is null and v_found.left_out <> '{}';
    v_database := leasehold_router.database_of(s.new ->> 'queue');
    if s.old -> 'declared' not in ('null', s.new) and leasehold_router.database_of(s.old ->> 'queue') <> v_database then
      s.old := leasehold.put_schedule(
        s.new || jsonb_build_object('name', s.name), clock_timestamp(), left('code' || coalesce(':' || p_app, ''), 200)
      );
    end if;
    v_queues := v_queues || jsonb_build_object(s.name, coalesce(s.old, s.new) -> 'queue');
  end loop;

  for v_database in select d.name from leasehold_router.databases d where d.name <> all (v_found.left_out) order by d.name loop
    v_rows := v_rows || leasehold_one.declare_share(
      v_database,
      p_app,
      v_names,
      p_schedules - array(
        select n from unnest(v_names) n where not v_queues ? n or leasehold_router.database_of(v_queues ->> n) <> v_database
      ),
      p_queues - array(select n from jsonb_object_keys(p_queues) n where leasehold_router.database_of(n) <> v_database)
    );
  end loop;
  perform leasehold_router.raise_unavailable(v_found.left_out[1]);
  return query
    select bool_or(r.changed), array(select n from unnest(v_rows) x, unnest(x.not_applied) n order by n collate "C") from unnest(v_rows) r;
exception when sqlstate 'LH0M1' then
  raise serialization_failure using message = sqlerrm;
end;

-- route cancel_matching
-- The caller relies on "no more". So it fails instead of leaving a database out.
declare
  v_row leasehold_proxy.cancel_matching;
  v_left_out text;
begin
  select sum((a.response).count), bool_or((a.response).more), min(a.database) filter (where a.is_left_out)
  into v_row.count, v_row.more, v_left_out
  from leasehold_all.cancel_matching(p_actor, p_reason, p_queue, p_type, p_tag, p_only, p_request_id, p_skip_undos) a;
  perform leasehold_router.raise_unavailable(v_left_out);
  return v_row;
end;

-- route claim
-- Remembers the queue of each job, so that its reports go straight to the right database.
-- Remembers the queue of the claim too: a caller that repeats it over several queues must not get a second job.
declare
  -- A hash, so that a caller cannot overwrite the entry of a job by passing its id.
  v_claim constant uuid := encode(substr(sha256(uuid_send(p_claim_id) || convert_to(p_owner, 'utf8')), 1, 16), 'hex');
  v_job leasehold_proxy.claim;
  v_unused text;
begin
  -- A worker with several queues must not wait for a hanging database in each claim.
  v_unused := leasehold_router.reject_if_hanging(leasehold_router.database_of(p_queue));
  v_unused := leasehold_router.lock_claim(p_claim_id);
  if leasehold_router.remembered_queue(v_claim) <> p_queue then
    return;
  end if;
  foreach v_job in array
    leasehold_queue.claim(p_queue, p_queue, p_owner, p_claim_id, p_lease_seconds, p_lease_at_most, p_limit, p_seconds_per_job, p_environment, p_launch_id,
      p_recovered, p_worker_id, p_max_concurrency, p_served, p_spare_only, p_by_token, p_prefetch)
  loop
    v_unused := leasehold_router.remember_job(v_job.job_id, v_job.queue);
    return next v_job;
  end loop;
  perform leasehold_router.remember_job(v_claim, v_job.queue);
end;

-- route claim_as_person
-- Searches all databases before it takes a job. So a repeat finds the job of the first call, and a new call gets the oldest job.
declare
  q record;
begin
  if p_job_id is not null then
    return query select * from unnest(leasehold_queue.claim_as_person(
      leasehold_router.queue_of_job(p_job_id), p_owner, p_claim_id, p_queues, p_job_id, p_lease_seconds
    ));
    return;
  end if;
  perform leasehold_router.lock_claim(p_claim_id);
  for q in
    select (a.response).* from leasehold_all.queues_for_person(p_owner, p_claim_id, p_queues) a
    where not a.is_left_out
    order by (a.response).since nulls first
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

-- route complete_batch
-- One call per queue. The responses keep the order of the reports.
return query
  select r.job_id, r.outcome, r.keyed_queue, r.wakes_parent, r.unread_signals
  from leasehold_router.split_by_queue(p_reports, 100) s,
    unnest(leasehold_queue.complete_batch(s.queue, p_owner, s.items, p_wait)) with ordinality r
  order by s.indexes[r.ordinality];

-- route cancel_dead
-- One call per queue.
return query
  select r.*
  from leasehold_router.split_by_queue(p_job_ids, 1000) s, unnest(leasehold_queue.cancel_dead(s.queue, s.items, p_reason, p_actor, p_request_id, p_skip_undos)) r
  order by r.job_id;

-- route due_queues
-- The dispatcher reads due_queues and next_wake in one statement. Here they are two calls, and a job that becomes due between them
-- would be in neither response. Nor would a rate that a claim uses up between them. So ask for the next time both before and after.
perform set_config('leasehold_router.next_wake', jsonb_build_object(
  'asked', jsonb_build_array(statement_timestamp(), p_served), 'at', leasehold.next_wake(p_served)
)::text, true);
return query
  select (a.response).*
  from leasehold_all.due_queues(p_limit, p_per_queue, p_served) a
  where not a.is_left_out and leasehold_router.database_of((a.response).queue) = a.database
  order by (a.response).due > 0 desc, leasehold.is_served((a.response).queue, (a.response).delivery, p_served) desc, (a.response).oldest_due_at
  limit p_limit;

-- route list_changes
-- The page ends where the first database has stopped reading. Copies made by a move count as rows that do not match.
return query
  select r.at, r.id, r.cursor, case when leasehold_router.database_of(r.change ->> 'queue') = r.database then r.change end,
    r.is_last or r.ord = p_limit
  from (
    select a.database, (a.response).*, row_number() over newest as ord, bool_or((a.response).is_last) over newest as is_beyond
    from leasehold_all.list_changes(p_filter, p_limit, p_cursor) a
    where not a.is_left_out
    window newest as (order by (a.response).at desc, (a.response).id desc rows between unbounded preceding and 1 preceding)
  ) r
  where r.is_beyond is not true
  order by r.ord
  -- With an invalid limit, the databases must still be called, so that they reject it.
  limit greatest(p_limit, 1);

-- route list_jobs
-- A search for the id of a job goes to its database alone. The others would search all their payloads for that id.
declare
  v_id constant text := substring(p_filter ->> 'search' from e'(?i)(?:^|\\s)([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})(?:\\s|$)');
  v_queue text;
  v_page jsonb;
begin
  select min((a.response).queue) into v_queue from leasehold_all.job_queues(jsonb_build_array(v_id)) a where v_id is not null;
  if v_queue is not null then
    return (leasehold_queue.list_jobs(v_queue, p_filter, p_limit, p_before))[1];
  end if;
  select leasehold_router.merge_pages(jsonb_object_agg(a.database, a.response), 'jobs', 'id', p_limit, true) into v_page
  from leasehold_all.list_jobs(p_filter, p_limit, p_before) a;
  return v_page || jsonb_build_object('searched_back_to', leasehold.iso(leasehold.job_id_time((v_page ->> 'next_cursor')::uuid)));
end;

-- route matching_dead_jobs
-- People retry or cancel "all that match" with this response. So it fails instead of leaving a database out.
declare
  v_rows leasehold_proxy.matching_dead_jobs[];
  v_left_out text;
begin
  select array_agg(distinct a.response), min(a.database) filter (where a.is_left_out) into v_rows, v_left_out
  from leasehold_all.matching_dead_jobs(p_queue, p_type, p_reason, p_from, p_until, p_limit, p_fingerprint, p_after_at, p_after_id, p_cancellable) a;
  perform leasehold_router.raise_unavailable(v_left_out);
  return query select * from unnest(v_rows) r order by r.dead_at, r.job_id limit least(greatest(p_limit, 0), 100001);
end;

-- route next_wake
-- Nothing announces that a database is back. So after any recent failure, ask for another poll soon.
declare
  v_cached constant jsonb := nullif(current_setting('leasehold_router.next_wake', true), '');
  v_at timestamptz;
begin
  select min(a.response) into v_at from leasehold_all.next_wake(p_served) a;
  if v_cached -> 'asked' = jsonb_build_array(statement_timestamp(), p_served) then
    v_at := least(v_at, (v_cached ->> 'at')::timestamptz);
  end if;
  if to_timestamp(pg_sequence_last_value('leasehold_router.last_failure')) > statement_timestamp() - interval '10 seconds' then
    return least(v_at, clock_timestamp() + interval '5 seconds');
  end if;
  return v_at;
end;

-- route put_schedule
-- A schedule lives with its queue, so a new queue can take it to another database.
declare
  v_old constant text := leasehold_router.queue_of_schedule(p_schedule ->> 'name');
  v_new constant text := coalesce(p_schedule ->> 'queue', v_old);
begin
  perform leasehold_router.reject_marked_transaction(v_new);
  if v_old is null or leasehold_router.database_of(v_old) = leasehold_router.database_of(v_new) then
    return (leasehold_queue.put_schedule(coalesce(v_old, v_new), p_schedule, p_next_slot_at, p_actor, p_must_exist))[1];
  end if;
  -- If the other database is down or rejects the queue, the schedule stays as it is.
  perform leasehold_queue.ensure_queue(v_new, v_new);
  perform leasehold_queue.send_schedule(v_old, p_schedule, p_next_slot_at, p_actor);
  -- Searching for the schedule delivers it.
  return leasehold.get_schedule(p_schedule ->> 'name');
end;

-- route retry
-- One call per queue. p_per_second holds for all of them together.
declare
  v_rows leasehold_proxy.retry[] := '{}';
  s record;
begin
  for s in select * from leasehold_router.split_by_queue(p_job_ids, 1000) loop
    v_rows := v_rows || leasehold_queue.retry(
      s.queue, s.items, p_reason, p_actor, p_per_second, p_from_step,
      p_ahead + (select count(*)::int from unnest(v_rows) r where r.outcome = 'retried'), p_request_id, p_anyway
    );
  end loop;
  return query select * from unnest(v_rows) r order by r.job_id;
end;
