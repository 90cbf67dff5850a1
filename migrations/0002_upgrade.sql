-- The changes of 1.0.0-rc.5.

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
