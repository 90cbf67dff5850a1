-- leasehold.force_two_phase: makes Citus use two-phase commit if this transaction also writes to another node. On a cluster, this
-- trigger fires before a transaction's first write to our tables (see functions/platforms/node/migrations/citus.ts). Internal.
--
-- Citus ignores local tables, such as ours, when it chooses a commit protocol. If the app's rows are all on one other node, Citus
-- commits there first, so a crash could keep the app's rows but lose the job. An "insert … select" into a distributed table
-- always forces two-phase commit. Ours inserts no rows, so it doesn't contact any node. This behavior is undocumented, so
-- test/engine/transaction/citus.slow.test.ts verifies it.
create or replace function leasehold.force_two_phase() returns trigger
language plpgsql
security definer
as $$
begin
  insert into leasehold_citus.two_phase select 1 where false;
  perform set_config('leasehold_citus.is_forced', 'on', true);
  return null;
end
$$;
