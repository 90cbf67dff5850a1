-- A migration for tests, and the model for real ones. It changes the tables that every job writes, and what a claim returns.
-- The migrator takes the locks beforehand, and builds the index concurrently afterwards.
alter table leasehold.queues add column rehearsal int not null default 1;
alter table leasehold.jobs add column rehearsal int;
alter table leasehold.job_state add column rehearsal int;
alter table leasehold.job_events add column rehearsal int;
alter type leasehold.claimed_job add attribute rehearsal int;
create index jobs_rehearsal on leasehold.jobs (rehearsal, created_at);
