-- Makes leasehold.next_wake ask for another poll, because this call may have missed due work.
create or replace function leasehold_router.poll_again_soon()
returns void language sql as $$
  select setval('leasehold_router.last_failure', extract(epoch from clock_timestamp())::bigint)
  where not current_setting('transaction_read_only')::boolean
$$;

-- Raises an error that the driver retries. Does nothing for null.
create or replace function leasehold_router.raise_unavailable(p_database text)
returns void language plpgsql strict as $$
begin
  perform leasehold_router.poll_again_soon();
  raise sqlstate '08LH1' using
    message = format('The database "%s" is not available.', p_database), hint = 'The log of the shard router has the reason.';
end $$;

-- The database counts as hanging from p_from on. Null: it has responded.
create or replace function leasehold_router.set_hanging(p_database text, p_from timestamptz)
returns bigint language sql as $$
  select case when current_setting('transaction_read_only') = 'off' then
    setval('leasehold_router.hanging_' || p_database, coalesce(floor(date_part('epoch', p_from))::bigint, 0))
  end
$$;

-- When a call has timed out, or when a running one will. Null if the database has responded since.
create or replace function leasehold_router.hanging_at(p_database text)
returns timestamptz language sql as $$
  select to_timestamp(nullif(pg_sequence_last_value(('leasehold_router.hanging_' || p_database)::regclass), 0))
$$;

-- A circuit breaker: after a time-out, claims and calls over all shards leave that shard out for 30 seconds.
create or replace function leasehold_router.reject_if_hanging(p_database text)
returns void language plpgsql as $$
begin
  if clock_timestamp() - leasehold_router.hanging_at(p_database) between '0' and '30 seconds' then
    perform leasehold_router.raise_unavailable(p_database);
  end if;
end $$;

-- Lets only one call at a time wait for a hanging database, so that it cannot use up the connections of the app.
-- The deadline is noted before the call. After a time-out, PL/Proxy waits until the database confirms the cancel request, so a
-- call to a frozen server never gets to report it.
create or replace function leasehold_router.admit_call(p_database text)
returns void language plpgsql as $$
declare
  v_from constant timestamptz := leasehold_router.hanging_at(p_database);
  v_unused bigint;
begin
  if v_from is null then
    v_unused := leasehold_router.set_hanging(p_database, clock_timestamp() + leasehold_router.time_out());
  elsif v_from > clock_timestamp() then
    return;
  elsif not pg_try_advisory_xact_lock(hashtext('leasehold_router.hanging'), hashtext(p_database)) then
    perform leasehold_router.raise_unavailable(p_database);
  end if;
end $$;

-- Waits for an earlier try of the same claim, unless that may be stuck in a hanging database.
create or replace function leasehold_router.lock_claim(p_claim_id uuid)
returns void language plpgsql as $$
begin
  while not pg_try_advisory_xact_lock(uuid_hash_extended(p_claim_id, 0)) loop
    exit when exists (select from leasehold_router.databases d where leasehold_router.hanging_at(d.name) <= clock_timestamp());
    perform pg_sleep(0.025);
  end loop;
end $$;

-- Raises the error of a call as the database would have, or reports the database as unavailable.
-- Returns only if the call should be repeated, because its connection may have been stale.
create or replace function leasehold_router.handle_error(
  p_database text, p_began timestamptz, p_may_repeat boolean, p_state text, p_message text, p_hint text
)
returns void language plpgsql as $$
declare
  v_remote constant text := substring(p_message from e'^\\S+\\(\\d+\\): \\[[^]]*\\] REMOTE [^:]+: (.*)$');
  v_is_slow constant boolean := clock_timestamp() - p_began >= interval '1 second';
  v_deadline constant timestamptz := statement_timestamp() + nullif(current_setting('statement_timeout'), '0')::interval;
begin
  if p_state ~ '^(08|57P0)'
    or p_state = 'XX000' and v_remote is null and p_message like 'PL/Proxy function %'
    or p_state = '57014' and v_remote is null and v_is_slow and clock_timestamp() >= v_deadline
  then
    if p_may_repeat and not v_is_slow then
      return;
    end if;
    -- A database that rejects connections costs no time, so each call may try it.
    -- A caller with a short time-out of its own must not stop the claims of all others.
    perform leasehold_router.set_hanging(p_database, case
      when v_is_slow and (p_state <> '57014' or clock_timestamp() - p_began >= leasehold_router.time_out() / 2) then clock_timestamp()
    end);
    raise log 'leasehold: database "%": %', p_database, p_message;
    perform leasehold_router.raise_unavailable(p_database);
  end if;
  perform leasehold_router.set_hanging(p_database, null);
  if p_hint <> '' then
    raise using errcode = p_state, message = coalesce(v_remote, p_message), hint = regexp_replace(p_hint, '^Remote hint: ', '');
  end if;
  raise using errcode = p_state, message = coalesce(v_remote, p_message);
end $$;

-- Waits until the queue has left p_database, or for a moment. Raises an error that the driver retries when the call has
-- waited for 5 seconds, or for half of its time-out.
create or replace function leasehold_router.wait_for_move(p_queue text, p_database text)
returns void language plpgsql as $$
begin
  if clock_timestamp() - statement_timestamp() > least('5 seconds', nullif(current_setting('statement_timeout'), '0')::interval / 2) then
    perform leasehold_router.poll_again_soon();
    raise serialization_failure using message = format('The queue "%s" is moving to another database. Try again.', p_queue);
  end if;
  perform leasehold_router.end_killed_move();
  -- Each rejected call costs a new connection, so watch the placement instead.
  for i in 1 .. 10 loop
    perform pg_sleep(0.025);
    exit when leasehold_router.database_of(p_queue) <> p_database;
  end loop;
end $$;

-- If the command of a move has died, lets its queues work again: in the target if that has committed, otherwise in the
-- source. Idempotent. The rows in the other database stay until the command runs again.
create or replace function leasehold_router.end_killed_move()
returns void language plpgsql as $$
declare
  v_has_arrived boolean;
  m leasehold_router.unfinished_move;
begin
  -- The command holds this lock while it lives (MOVE_LOCK in move/session.ts). Read the move again under the lock.
  if current_setting('transaction_read_only')::boolean or not exists (select from leasehold_router.unfinished_move) then
    return;
  elsif not pg_try_advisory_xact_lock_shared(1279807794, 0) then
    return;
  end if;
  for m in select * from leasehold_router.unfinished_move loop
    begin
      perform leasehold_router.reject_if_hanging(m.target);
      v_has_arrived := (leasehold_one.has_arrived(m.target, m.queues))[1];
    exception when sqlstate '08LH1' then
      return; -- only the target knows
    end;
    continue when v_has_arrived is null;
    insert into leasehold_router.placements (queue, database)
    select q, m.target from unnest(m.queues) q where v_has_arrived and leasehold_router.database_of(q) <> m.target
    on conflict (queue) do update set database = excluded.database;
    begin
      perform leasehold_router.reject_if_hanging(m.source);
      perform leasehold_one.release_queues(m.source, m.queues, v_has_arrived);
    exception when sqlstate '08LH1' then
      return;
    end;
  end loop;
end $$;
