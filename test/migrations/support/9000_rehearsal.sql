-- pre
-- A migration for tests, and the model for real ones. It changes the tables that every job writes.
-- It takes all its locks first and together, and waits only a moment for them, for two reasons. Other statements queue
-- up behind a waiting lock. And a worker's report writes its job first and reads its queue later, so it could deadlock
-- with a migration that has locked the queues and waits for the job.
-- If a long transaction blocks the locks, the migration fails after about ten seconds. Then run it again.
set local lock_timeout = '100ms';
do $$
begin
  for v_try in 1 .. 25 loop
    begin
      lock table leasehold.job_state, leasehold.queues, leasehold.jobs, leasehold.job_events in access exclusive mode;
      return;
    exception
      when lock_not_available or deadlock_detected then
        perform pg_sleep(0.2 + 0.2 * random());
    end;
  end loop;
  raise exception using
    errcode = '55P03',
    message = 'a long transaction blocks this migration',
    hint = 'Nothing has changed. Find and end it (select * from pg_stat_activity order by xact_start), then migrate again.';
end
$$;

alter table leasehold.queues add column rehearsal int not null default 1;
alter table leasehold.jobs add column rehearsal int;
alter table leasehold.job_state add column rehearsal int;
alter table leasehold.job_events add column rehearsal int;
create index jobs_rehearsal on leasehold.jobs (rehearsal) where rehearsal is not null;

update leasehold.schema_version set version = version + 1;
