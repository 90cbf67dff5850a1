-- For each database but home. The relay reads only the outbox of the home database, so an event here would never be sent.
create or replace function leasehold_shard.reject_event()
returns trigger language plpgsql as $$
begin
  raise using errcode = 'LH001', message = 'event: the outbox is in the database "home"; append the event there';
end $$;

create or replace trigger no_outbox before insert on leasehold.outbox_events
for each row execute function leasehold_shard.reject_event();
