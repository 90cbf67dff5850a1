-- A migration for tests, and the model for real ones. It changes the tables that every job writes, and what a claim returns.
-- The migrator takes the locks beforehand, and builds the index concurrently afterwards.
-- Postgres 18.7 adds no column with a default while a routine's default or "return" body has the
-- table's row type. So the default comes in a statement of its own.
alter table leasehold.queues add column rehearsal int;
update leasehold.queues set rehearsal = 1;
alter table leasehold.queues alter rehearsal set default 1, alter rehearsal set not null;
alter table leasehold.jobs add column rehearsal int;
alter table leasehold.job_state add column rehearsal int;
alter table leasehold.job_events add column rehearsal int;
alter type leasehold.claimed_job add attribute rehearsal int;
create index jobs_rehearsal on leasehold.jobs (rehearsal, created_at);
