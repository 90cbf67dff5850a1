-- leasehold.are_triggers_off: returns true if no trigger will fire when this transaction commits.
-- Seed scripts and imports turn triggers off to skip the checks of foreign keys. Ours can't be set
-- to fire always, because they would then also fire on a logical replica. Internal.
create or replace function leasehold.are_triggers_off() returns boolean
language sql
stable
return current_setting('session_replication_role') = 'replica';
