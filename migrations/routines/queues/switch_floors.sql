-- leasehold.switch_floors: tells the claims of a queue whether to read its floors. Returns false if another transaction has
-- locked the queue, because a claim must not wait. The row changes only twice per old snapshot. Internal.
create or replace function leasehold.switch_floors(p_queue text, p_on boolean) returns boolean
language plpgsql
as $$
begin
  if not exists (select from leasehold.queues q where q.name = p_queue and q.has_floors <> p_on) then
    return true;
  end if;
  perform from leasehold.queues q where q.name = p_queue for no key update skip locked;
  if found then
    update leasehold.queues q set has_floors = p_on where q.name = p_queue;
  end if;
  return found;
end
$$;
