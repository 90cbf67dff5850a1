-- leasehold.is_too_large: whether a payload or result has more than 2 MiB, as jsonb or as text. Either can be the larger
-- one: [0,0,…] grows six times as jsonb, and 1e308 has 309 digits as text. Null for null. Internal.
create or replace function leasehold.is_too_large(p_value jsonb) returns boolean
language sql
stable
return greatest(pg_column_size(p_value), octet_length(p_value::text)) > 2097152;
