-- converts: 423a74e351710131
alter type leasehold.new_job add attribute added_as text;
alter table leasehold.job_state add key_round int;

alter table leasehold.outbox_holds
  add last_failed_at timestamptz,
  add own_failures int not null default 0,
  add sending_token bigint;

create table leasehold.outbox_slot (
  name text collate "C" primary key,
  seen pg_snapshot,
  passed pg_snapshot,
  confirmed pg_snapshot,
  lsn pg_lsn,
  checked_at timestamptz not null,
  moved_at timestamptz not null,
  lost_at timestamptz
);

-- These indexes got a new predicate. The migrator builds every index that is missing.
drop index if exists leasehold.rate_starts_by_age, leasehold.limit_flows_stalled, leasehold.jobs_to_cancel_by_job;

update leasehold.migrations set hash = '4bd417b885ef19b0' where version = 1;
