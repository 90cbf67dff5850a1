-- leasehold.app_id: the random id that signal URLs, watch tokens and sessions carry, so that they work only with these tables.
-- It isn't a secret. leasehold.adopt gives a copy of the database a new one.
-- Example: select leasehold.app_id();
create or replace function leasehold.app_id() returns uuid
language plpgsql
stable
security definer
as $$
begin
  return (select i.app_id from leasehold.installation i where i.only_row);
end
$$;
comment on function leasehold.app_id is 'roles: producer, reader; internal';
