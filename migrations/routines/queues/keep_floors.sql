-- leasehold.keep_floors: refreshes the claim floors of a queue when it is time, and tells later claims whether to read
-- them. Internal: a claim calls it if its queue has floors, or if it was slow.
--
--   p_has_floors  has_floors of the queue, as the claim has read it
--   p_was_slow    the claim has read many dead index entries
create or replace function leasehold.keep_floors(p_queue text, p_has_floors boolean, p_was_slow boolean)
returns void
language plpgsql
as $$
declare
  v_now constant timestamptz := clock_timestamp();
  v_at timestamptz := (select u.at from leasehold.usable_floors(p_queue, v_now) u);
begin
  if p_was_slow and coalesce(v_at, '-infinity') < v_now - interval '100 milliseconds'
    or v_at not between v_now - interval '500 milliseconds' and v_now
  then
    perform leasehold.refresh_claim_floors(p_queue);
    v_at := (select u.at from leasehold.usable_floors(p_queue, clock_timestamp()) u);
  end if;
  -- The row of the queue changes twice per old snapshot. A claim must neither wait for it nor fail because of it.
  if p_has_floors = (v_at is null) and current_setting('transaction_isolation') = 'read committed' then
    perform from leasehold.queues q where q.name = p_queue for no key update skip locked;
    if found then
      update leasehold.queues q set has_floors = v_at is not null where q.name = p_queue;
    end if;
  end if;
end
$$;
