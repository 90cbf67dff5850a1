-- leasehold.add_first_rows: inserts the seed rows that the routines expect. This isn't part of a migration, because a database
-- restored from a schema-only dump already has the tables but still needs the rows. Internal.
create or replace function leasehold.add_first_rows() returns void
language plpgsql
as $$
begin
  insert into leasehold.installation default values
  on conflict do nothing;
  insert into leasehold.maintenance (kind, name, xact_id, event_id, at, after_id) values
    ('cursor', 'stats', '0', 0, null, null),
    ('cursor', 'jobs', null, null, null, null),
    ('cursor', 'outbox', null, null, '-infinity', '00000000-0000-0000-0000-000000000000')
  on conflict do nothing;
  insert into leasehold.outbox_shards (shard) select generate_series(0, 15)
  on conflict do nothing;
end
$$;
