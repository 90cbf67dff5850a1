-- A job's idempotency key is normally its id. That won't do for a job that commits together with a step or the end of another job:
-- by a named call or a transaction of ctx, or as a child, an undo, or an onDead or onCancel job. A restore or a failover can lose such
-- a job and add it again under a new id, and a provider must still recognise the repeat. So these jobs get a key that is derived from
-- the job that added them. It is stored in origin.idempotency_key.

-- leasehold.idempotency_key_of: returns a job's idempotency key. Internal.
create or replace function leasehold.idempotency_key_of(j leasehold.jobs) returns text
language sql
immutable
as $$
  select coalesce(j.origin ->> 'idempotency_key', j.id::text)
$$;

-- leasehold.derive_idempotency_key: hashes a JSON array into a key. The key is a version 8 UUID, so that it fits wherever a job's
-- id does, however deeply the jobs are nested. Internal.
create or replace function leasehold.derive_idempotency_key(p_parts jsonb) returns uuid
language sql
stable
as $$
  select overlay(overlay(left(encode(sha256(convert_to(p_parts::text, 'utf8')), 'hex'), 32) placing '8' from 13) placing '8' from 17)::uuid
$$;
