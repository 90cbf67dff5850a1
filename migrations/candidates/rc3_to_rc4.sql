-- converts: 4bd417b885ef19b0
alter table leasehold.jobs add rerun_of uuid[];
alter table leasehold.job_state drop key_round;

-- This index got another column. The migrator builds every index that is missing.
drop index if exists leasehold.job_state_parked;

-- The code of rc.1 to rc.3 can't work on these tables. It calls its schema 1, as rc.4 does, so we
-- can only keep it out by keeping out all four.
update leasehold.migrations set hash = '0c8aeae04d926320', oldest_code = 2 where version = 1;
