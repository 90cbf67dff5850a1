-- A sender that was restored from a backup gives its new events versions that it has used before.
-- So do two senders that share a name. These functions keep the inbox from dropping such an event.

-- leasehold.is_new_event: returns true if an event with an old version and an unknown id is
-- certainly neither a repeat nor late. Only a version 7 UUID, as an outbox uses, shows when its
-- event was created, so any other id returns false. Internal.
create or replace function leasehold.is_new_event(
  p_consumer text,
  p_sender text,
  p_aggregate_type text,
  p_aggregate_id text,
  p_event_id text
) returns boolean
language plpgsql
stable
as $$
begin
  return (
    select leasehold.job_id_time(case when leasehold.is_uuid(p_event_id) then p_event_id::uuid end) > greatest(
      -- We would remember the id of a repeat. Retention keeps ids for at least a day.
      least((select min(i.at) from leasehold.inbox_events i), now() - interval '1 day'),
      -- A late event existed when we passed over its version. The sender's clock may be ahead.
      v.skipped_at + interval '5 seconds'
    )
    from leasehold.inbox_versions v
    where (v.consumer, v.sender, v.aggregate_type, v.aggregate_id) = (p_consumer, p_sender, p_aggregate_type, p_aggregate_id)
  ) is true;
end
$$;

-- leasehold.reject_reused_version: raises LH011 for an event whose version belongs to another
-- event. Internal.
create or replace function leasehold.reject_reused_version(p_sender text, p_version bigint, p_applied bigint) returns void
language plpgsql
as $$
begin
  raise exception using errcode = 'LH011', message = format(
    'version: %s belongs to another event. The sender was restored, or two senders have the name "%s"', p_version, p_sender
  ) || leasehold.error_fact('expected_version', (p_applied + 1)::text);
end
$$;
