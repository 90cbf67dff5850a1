-- leasehold.force_two_phase: makes Citus commit this transaction in two phases, if it also writes on another node. On a cluster,
-- it runs before a transaction's first write to our tables (functions/platforms/node/migrations/citus.ts). Internal.
--
-- Citus ignores local tables when it chooses how to commit. If the app's rows are on one other node, it commits there first, so a
-- crash could keep them and lose their job. An "insert … select" into a distributed table always makes it choose two phases, and
-- an empty one contacts no node. Citus doesn't document this, so test/engine/transaction/citus.slow.test.ts guards it.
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
