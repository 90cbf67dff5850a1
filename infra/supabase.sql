-- Lets the database wake the function that runs your jobs, both after a job is inserted and from pg_cron when work is due.
-- Written by: npx leasehold supabase. This script is idempotent and contains no secrets.
-- Every project and branch runs the same migrations, so this script names none of them. Store the function's URL and CRON_SECRET
-- in the Vault of each:
--   select vault.create_secret('https://…/functions/v1/…', '{{schema}}_url');
--   select vault.create_secret('…', 'leasehold_cron_secret');
-- To undo it: drop schema {{schema}}_supabase cascade; select cron.unschedule('{{schema}}');
create extension if not exists pg_cron;
create extension if not exists pg_net;

create schema if not exists {{schema}}_supabase;
revoke all on schema {{schema}}_supabase from public;

-- Records when pg_cron last woke the function.
create table if not exists {{schema}}_supabase.last_wake (
  only_row boolean primary key default true check (only_row),
  at timestamptz not null
);
insert into {{schema}}_supabase.last_wake (at) values ('-infinity') on conflict do nothing;

-- Wakes the function with an HTTP request. pg_net sends the request only after the transaction commits.
create or replace function {{schema}}_supabase.wake() returns void
language plpgsql
set search_path = pg_catalog, pg_temp
as $$
declare
  v_url constant text := (select decrypted_secret from vault.decrypted_secrets where name = '{{schema}}_url');
  v_secret constant text := (select decrypted_secret from vault.decrypted_secrets where name = 'leasehold_cron_secret');
begin
  -- Each request carries the secret, so allow unencrypted HTTP only for the hostnames of a local Supabase. The error doesn't quote
  -- the value, because someone may have stored the secret under this name.
  if v_url is null
    or v_url !~ '^(https://[\w.-]+|http://(127\.0\.0\.1|localhost|host\.docker\.internal|kong))(:\d+)?(/[\w.~-]+)+/?$'
  then
    raise exception '{{schema}}_url in the Vault must be the URL of this project''s function, and begin with https://';
  elsif v_secret is null then
    raise exception 'leasehold_cron_secret is missing from the Vault. Store the function''s CRON_SECRET under that name.';
  end if;
  perform net.http_post(
    url := rtrim(v_url, '/') || '/cron',
    body := '{"task": "wake"}'::jsonb,
    headers := jsonb_build_object('Content-Type', 'application/json', 'Authorization', 'Bearer ' || v_secret)
  );
end
$$;

-- True if a dispatcher is already running. It polls twice a second, so it doesn't need to be woken.
create or replace function {{schema}}_supabase.is_awake() returns boolean
language sql
set search_path = pg_catalog, pg_temp
as $$ select exists (select from leasehold.maintenance where kind = 'dispatcher' and at > clock_timestamp()) $$;

-- Wakes the function after jobs are inserted, at most once per transaction. This is best effort, so an error must not fail the
-- insert. Nor may a wait for a lock, which could last until the app's statement_timeout. pg_cron finds the jobs in both cases.
create or replace function {{schema}}_supabase.after_insert() returns trigger
language plpgsql
security definer
set search_path = pg_catalog, pg_temp
set lock_timeout = '100ms'
as $$
begin
  if current_setting('leasehold.has_woken', true) is distinct from 'on' and exists (select from added) then
    begin
      if {{schema}}_supabase.is_awake() then
        return null;
      end if;
      perform {{schema}}_supabase.wake();
    exception when others then
      raise warning 'Leasehold could not wake its function: %', sqlerrm;
    end;
    perform set_config('leasehold.has_woken', 'on', true);
  end if;
  return null;
end
$$;
create or replace trigger wake_function after insert on leasehold.jobs
referencing new table as added
for each statement execute function {{schema}}_supabase.after_insert();

-- Wakes the function if work is due. Also wakes it at least once an hour, so that it can run maintenance and register newly
-- deployed schedules.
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
  -- Prune our run history once an hour, because pg_cron would otherwise keep a row for every run forever.
  if date_trunc('hour', v_at) < date_trunc('hour', now()) then
    delete from cron.job_run_details
    where jobid = (select jobid from cron.job where jobname = '{{schema}}' and username = current_user)
      and end_time < now() - interval '1 day';
  end if;
  return true;
end
$$;
revoke all on all functions in schema {{schema}}_supabase from public;

-- Check every 5 seconds on pg_cron 1.5 or later. Older versions don't support seconds, so they check once a minute.
select cron.schedule(
  '{{schema}}',
  case when string_to_array(split_part(extversion, '-', 1), '.')::int[] >= '{1,5}' then '5 seconds' else '* * * * *' end,
  'select {{schema}}_supabase.wake_if_due()'
)
from pg_extension where extname = 'pg_cron';
