-- The changes of 1.0.0-rc.5.

-- Copies of a database.

-- The value of leasehold.database_instance in the database on which the app works. A copy inherits
-- it, and can so be told from the original. See routines/lib/check_environment.sql.
alter table leasehold.installation add original text;
-- That database's server, and a transaction id from when it was marked as the original.
alter table leasehold.installation add original_server bigint, add original_xid bigint;
-- used_on has the database's name and the server's start time. Another name shows a copy. Another
-- time doesn't, because the server may have restarted or slept.
-- Delete after rc.5: the column used_on, which a call of rc.4 may write while this migration runs.
update leasehold.installation
set original = case
  when starts_with(used_on, current_database() || ' ') then concat_ws(' ',
    (select oid from pg_database where datname = current_database()), tableoid, nullif(current_setting('neon.timeline_id', true), ''))
  else used_on
end;
do $$
begin
  if has_function_privilege('pg_control_system()', 'execute') then
    update leasehold.installation
    set original_server = (pg_control_system()).system_identifier, original_xid = pg_current_xact_id()::text::bigint
    where original is not null;
  end if;
end
$$;

-- Erasure and retention.

-- Only used to find the event during data erasure.
alter table leasehold.outbox_events add tags text[];
create index outbox_events_by_tag on leasehold.outbox_events using gin (tags) where tags is not null;

-- A row of the kind "keep" holds the periods that an app has asked for, and when it last did (see
-- leasehold.begin_retention). In the cursor "outbox", xact_id and event_id are now the position of
-- the last event that retention has deleted from the feed.
insert into leasehold.maintenance (kind, name, at, payload_days, event_days, inbox_days)
select 'keep', concat_ws(' ', payload_days, event_days, inbox_days), now(), payload_days, event_days, inbox_days
from leasehold.maintenance
where kind = 'cursor' and name = 'outbox' and payload_days is not null;

-- When the consumer last passed over a version, whose event may still arrive. For the rows that
-- exist, that may have been just now. See routines/inbox/reused_versions.sql.
alter table leasehold.inbox_versions add skipped_at timestamptz default now();
alter table leasehold.inbox_versions alter skipped_at drop default;

-- Steps after a deploy. See shared/steps/branch-guard.ts.

-- The build of the app that last claimed the job, or null if the claim named none.
alter table leasehold.job_state add column build int;
alter table leasehold.steps
  -- The build that last wrote this row. It is null if that is unknown, or if a person has retried
  -- the job anyway. Such a step counts as the current build's.
  add column build int,
  -- How long its attempt had been running when the step started.
  add column reached_ms int,
  -- The name from which the step's idempotency key is derived, if that isn't its own name.
  add column key_name text collate "C";

-- Payloads after a deploy. See routines/lib/builds.sql.

-- The name of the app whose build added the job, or an empty string if it has none. Only set if that
-- build stores just the fields that its schema reads.
alter table leasehold.jobs add build_app text collate "C";
alter type leasehold.new_job add attribute build_app text;

create table leasehold.builds (
  app text collate "C" not null,
  build int not null,
  first_seen_at timestamptz not null,
  primary key (app, build)
);
insert into leasehold.builds (app, build, first_seen_at)
select distinct v.app, split_part(p.key, ' ', 1)::int, now() from leasehold.code_versions v, jsonb_object_keys(v.processes) p (key);

-- The app whose target gets the outbox's events. See routines/dispatch/owners.sql.
create table leasehold.outbox_owner (
  only_row boolean primary key default true check (only_row),
  -- Empty if the app is unnamed.
  app text collate "C" not null,
  -- The last other app that had a target. It is reported as an app_conflict until refused_until.
  refused_app text collate "C",
  refused_since timestamptz,
  refused_until timestamptz
);
with moved as (delete from leasehold.job_types t where t.type = 'leasehold.outbox' returning t.*)
insert into leasehold.outbox_owner (app, refused_app, refused_since, refused_until)
select m.app, m.refused_app, m.refused_since, m.refused_until from moved m;
update leasehold.code_versions set types = types - 'leasehold.outbox' where types ? 'leasehold.outbox';

-- Listeners in other deployments. See routines/jobs/deliveries.sql.

-- The version's listeners, as [{"event", "type", "has_keys"}].
alter table leasehold.code_versions add listeners jsonb;
-- See leasehold.event_position. Null for an event that is older than any delivery.
alter table leasehold.keyed_events add published jsonb;

-- The jobs that an event starts, whoever publishes it.
create table leasehold.listeners (
  event_type text collate "C" not null,
  job_type text collate "C" not null,
  app text collate "C" not null,
  queue text collate "C" not null,
  -- True if the order of the listener's jobs matters, because they have keys.
  has_keys boolean not null,
  -- All job types of the code that declared the listener. See leasehold.declare_listeners.
  siblings text[] not null,
  primary key (event_type, job_type)
);

-- When debounced jobs were added directly while their queue had pending deliveries. A later
-- delivery deletes the rows.
create table leasehold.overtaken_keys (
  queue text collate "C" not null,
  at timestamptz not null,
  -- A hash of the job's type and its debounce key.
  key_id bigint not null,
  primary key (queue, at, key_id)
);

-- The tags that the job's definition gave the schedule's payload when it was saved. An erasure finds
-- the schedule's history by them, and its jobs get them if the definition can't be applied.
alter table leasehold.schedules add defined_tags jsonb;

-- Runs on request. See routines/schedules/run_schedule.sql.

-- The job of the last such run, until the schedule fires again. It is shown as the last job, but
-- only last_job_id decides whether runs overlap.
alter table leasehold.schedules add requested_job_id uuid;
-- When the run was requested. Retention counts from then, because slot_at may be long ago.
alter table leasehold.schedule_slots add requested_at timestamptz;

-- Jobs with many steps. See leasehold.find_room.

-- Upper bounds of the job's rows in leasehold.steps, and of the bytes of their results. Both are
-- null while the job has so few steps that counting them is cheaper.
alter table leasehold.job_state add column step_rows int, add column step_bytes bigint;
