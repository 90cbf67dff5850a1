-- Lets the database wake the function that runs your jobs: after an insert, and from pg_cron when something is due.
-- Written by: npx leasehold supabase. It is idempotent, and holds no secret. Store the function's CRON_SECRET once:
--   select vault.create_secret('…', 'leasehold_cron_secret');
-- To undo it: drop schema {{schema}}_supabase cascade; select cron.unschedule('{{schema}}');
create extension if not exists pg_cron;
create extension if not exists pg_net;

create schema if not exists {{schema}}_supabase;
revoke all on schema {{schema}}_supabase from public;

-- When pg_cron last woke the function.
create table if not exists {{schema}}_supabase.last_wake (
  only_row boolean primary key default true check (only_row),
  at timestamptz not null
);
insert into {{schema}}_supabase.last_wake (at) values ('-infinity') on conflict do nothing;

-- pg_net sends the request after the commit, and not at all after a rollback.
create or replace function {{schema}}_supabase.wake() returns void
language plpgsql
set search_path = pg_catalog, pg_temp
as $$
declare
  v_secret constant text := (select decrypted_secret from vault.decrypted_secrets where name = 'leasehold_cron_secret');
begin
  if v_secret is null then
    raise exception 'Leasehold cannot wake its function because leasehold_cron_secret is missing from the Vault.';
  end if;
  perform net.http_post(
    url := '{{url}}/cron',
    body := '{"task": "wake"}'::jsonb,
    headers := jsonb_build_object('Content-Type', 'application/json', 'Authorization', 'Bearer ' || v_secret)
  );
end
$$;

-- A leader polls twice a second, and needs no wake-up.
create or replace function {{schema}}_supabase.is_awake() returns boolean
language sql
set search_path = pg_catalog, pg_temp
as $$ select exists (select from leasehold.maintenance where kind = 'dispatcher' and at > clock_timestamp()) $$;

-- At most one request per transaction. It is only a hint, so its failure must not fail the insert.
create or replace function {{schema}}_supabase.after_insert() returns trigger
language plpgsql
security definer
set search_path = pg_catalog, pg_temp
as $$
begin
  if current_setting('leasehold.has_woken', true) is distinct from 'on' and exists (select from added)
    and not {{schema}}_supabase.is_awake()
  then
    perform set_config('leasehold.has_woken', 'on', true);
    begin
      perform {{schema}}_supabase.wake();
    exception when others then
      raise warning 'Leasehold could not wake its function: %', sqlerrm;
    end;
  end if;
  return null;
end
$$;
create or replace trigger wake_function after insert on leasehold.jobs
referencing new table as added
for each statement execute function {{schema}}_supabase.after_insert();

-- Wakes the function if it has work. And once an hour in any case, for its maintenance and for the schedules of new code.
create or replace function {{schema}}_supabase.wake_if_due() returns boolean
language plpgsql
set search_path = pg_catalog, pg_temp
as $$
declare
  v_at constant timestamptz := (select at from {{schema}}_supabase.last_wake);
begin
  if v_at > now() - interval '1 hour' and ({{schema}}_supabase.is_awake() or not (
    exists (select from leasehold.due_queues(1000, 1) where expired > 0 or startable > 0 and delivery <> 'pull')
    or exists (select from leasehold.due_schedules(1))
    or leasehold.has_deferred_work()
    or leasehold.outbox_next_due() <= clock_timestamp() is true
  )) then
    return false;
  end if;
  perform {{schema}}_supabase.wake();
  update {{schema}}_supabase.last_wake set at = now() where only_row;
  -- pg_cron keeps a row for each run, for ever.
  if date_trunc('hour', v_at) < date_trunc('hour', now()) then
    delete from cron.job_run_details
    where jobid = (select jobid from cron.job where jobname = '{{schema}}' and username = current_user)
      and end_time < now() - interval '1 day';
  end if;
  return true;
end
$$;
revoke all on all functions in schema {{schema}}_supabase from public;

-- pg_cron knows seconds from version 1.5 on.
select cron.schedule(
  '{{schema}}',
  case when string_to_array(split_part(extversion, '-', 1), '.')::int[] >= '{1,5}' then '5 seconds' else '* * * * *' end,
  'select {{schema}}_supabase.wake_if_due()'
)
from pg_extension where extname = 'pg_cron';
