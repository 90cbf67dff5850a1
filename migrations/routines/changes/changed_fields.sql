-- leasehold.changed_fields: the differences between two JSON objects, as [{"name", "old", "new"}]. Payloads and headers
-- may hold personal data or secrets, and the log cannot be edited, so only their names appear. Internal.
create or replace function leasehold.changed_fields(p_old jsonb, p_new jsonb) returns jsonb
language sql
stable
as $$
  select coalesce(
    jsonb_agg(
      case
        when key in ('payload', 'headers') then jsonb_build_object('name', key, 'old', null, 'new', null)
        else jsonb_build_object('name', key, 'old', o.value, 'new', n.value)
      end
      order by key collate "C"
    ),
    '[]'
  )
  from jsonb_each(p_old) o
  full join jsonb_each(p_new) n using (key)
  where coalesce(o.value, 'null') <> coalesce(n.value, 'null')
$$;
