-- leasehold.app_id: returns this installation's random id. Signal URLs, watch tokens and sessions include the id, so that they
-- don't work with any other installation. The id isn't secret. leasehold.adopt generates a new id for a copied database.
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
