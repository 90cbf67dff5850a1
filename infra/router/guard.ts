/** The first key of the advisory locks that writers hold. The second is `leasehold_guard.lock_id(queue)`. */
export const WRITER_LOCKS = 1279807793;

const ALL_WRITES = 'insert or update or delete';

/** Each transition writes to at least one of these tables. */
const GUARDED_WRITES = {
  queues: ALL_WRITES,
  schedules: ALL_WRITES,
  jobs: 'delete',
  job_state: ALL_WRITES,
  job_events: 'insert',
  queue_events: 'insert',
  steps: 'insert or update',
  children: 'insert or update',
  parents_to_wake: 'delete',
  jobs_to_cancel: 'insert or delete',
};

/**
 * The SQL of the guard for the database with this name. The guard rejects writes to a queue that is moving (LH0M1) or
 * lives elsewhere (LH001). Run it as the owner of the tables. It is idempotent.
 *
 * @example
 * await client.query(guardSql('home'));
 */
export function guardSql(database: string): string {
  const unlisted = database === 'home' ? 'here' : 'away';
  return `
create schema if not exists leasehold_guard;

-- Rows are never deleted: check_queue needs them to detect an old snapshot.
create table if not exists leasehold_guard.queues (
  name text collate "C" primary key,
  state text not null check (state in ('here', 'copying', 'frozen', 'away'))
);
insert into leasehold_guard.queues select q.name, '${unlisted}' from leasehold.queues q on conflict do nothing;

-- The jobs that a move has to copy, or copy again.
create table if not exists leasehold_guard.changed_jobs (
  job_id uuid not null,
  id bigint generated always as identity,
  primary key (job_id, id)
);

create or replace function leasehold_guard.set_state(p_queues text[], p_state text) returns void
language sql
as $$
  insert into leasehold_guard.queues select unnest(p_queues), p_state on conflict (name) do update set state = p_state
$$;

-- Queues share 256 locks, so that a large batch cannot fill the lock table.
create or replace function leasehold_guard.lock_id(p_queue text) returns int
language sql
immutable
as $$ select hashtext(p_queue) & 255 $$;

create or replace function leasehold_guard.check_queue(p_queue text, p_is_retention boolean) returns text
language plpgsql
as $$
declare
  v_state text;
begin
  -- Lock first, then read. A move changes the state first, and then waits for the transactions that have this lock.
  perform pg_advisory_xact_lock_shared(${WRITER_LOCKS}, leasehold_guard.lock_id(p_queue));
  select q.state into v_state from leasehold_guard.queues q where q.name = p_queue;
  if not found or current_setting('transaction_isolation') <> 'read committed' then
    -- This raises a serialization failure if the state has changed since the snapshot of the transaction.
    insert into leasehold_guard.queues values (p_queue, '${unlisted}') on conflict do nothing;
    select q.state into v_state from leasehold_guard.queues q where q.name = p_queue;
  end if;
  if v_state in ('here', 'copying') then
    return v_state;
  elsif p_is_retention then
    -- Retention leaves a locked job for its next run.
    raise lock_not_available;
  elsif v_state = 'frozen' then
    raise exception using
      errcode = 'LH0M1',
      message = format('queue: "%s" is moving to another database', p_queue),
      hint = 'Try again. If the move was interrupted, run "leasehold router move" again.';
  end if;
  raise exception using
    errcode = 'LH001',
    message = format('queue: "%s" lives in another database; connect to that one, or bring the queue here with "leasehold router move"', p_queue);
end
$$;

create or replace function leasehold_guard.check_write() returns trigger
language plpgsql
security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set jit = off
as $$
declare
  v_queue text;
  v_job_id uuid;
begin
  -- Any role can change a setting, so it counts only for the owner.
  if current_setting('leasehold.is_move', true) = 'on' and pg_has_role(session_user, current_user, 'member') then
    return null;
  end if;
  if tg_op = 'DELETE' then
    new := old;
  end if;
  case tg_table_name
    when 'job_state' then v_queue := new.queue; v_job_id := new.job_id;
    when 'job_events', 'steps', 'jobs_to_cancel' then v_job_id := new.job_id;
    when 'children', 'parents_to_wake' then v_job_id := new.parent_id;
    when 'jobs' then v_queue := new.queue; v_job_id := new.id;
    when 'queues' then v_queue := new.name;
    else v_queue := new.queue;
  end case;
  if v_queue is null then
    select j.queue into v_queue from leasehold.jobs j where j.id = v_job_id;
    if not found then
      return null;
    end if;
  end if;
  if leasehold_guard.check_queue(v_queue, tg_table_name = 'jobs') = 'copying' and v_job_id is not null then
    insert into leasehold_guard.changed_jobs values (v_job_id);
  end if;
  return null;
end
$$;
revoke all on all functions in schema leasehold_guard from public;
${triggersSql()}`;
}

/** Locks the tables only if a trigger is missing, and gives way to workers instead of deadlocking with them. */
function triggersSql(): string {
  const triggers = Object.entries(GUARDED_WRITES).map(
    ([table, writes]) => `
      if not exists (select from pg_trigger where tgrelid = 'leasehold.${table}'::regclass and tgname = 'guard') then
        create trigger guard after ${writes} on leasehold.${table}
          for each row execute function leasehold_guard.check_write();
      end if;`,
  );
  return `
do $$ begin
  set local lock_timeout = '100ms';
  for attempt in 1 .. 100 loop
    begin${triggers.join('')}
      return;
    exception when lock_not_available then
      perform pg_sleep(0.1);
    end;
  end loop;
  raise lock_not_available using message = 'An open transaction is writing to the tables of Leasehold. Try again later.';
end $$;
`;
}
