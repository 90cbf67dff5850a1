-- leasehold.reject_list: raises LH013 with p_facts as its message, and so rolls back a list of
-- queries. Such a list commits before the app sees any result, so a check that is otherwise made in
-- TypeScript has to fail in the database (shared/actions/in-list.ts). Returns null if p_facts is
-- null or empty.
-- Example: select leasehold.reject_list('{"missing": "schedule", "name": "nightly"}');
create or replace function leasehold.reject_list(p_facts jsonb) returns jsonb
language plpgsql
security definer
as $$
begin
  if p_facts <> '{}' then
    raise exception using errcode = 'LH013', message = p_facts::text;
  end if;
  return null;
end
$$;
comment on function leasehold.reject_list is 'roles: operator';
