-- leasehold.iso: formats a timestamp as ISO 8601 in UTC with milliseconds, regardless of the session's time zone. Returns null
-- for infinity.
create or replace function leasehold.iso(p_at timestamptz) returns text
language sql
stable
return to_char(p_at at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.MS"Z"');

-- leasehold.time_cursor: builds a pagination cursor, "<microseconds since 1970>_<id>", for a list sorted by time and id.
-- Internal.
create or replace function leasehold.time_cursor(p_at timestamptz, p_id anyelement) returns text
language sql
stable
as $$
  select format('%s_%s', (extract(epoch from p_at) * 1000000)::bigint, p_id)
$$;

-- leasehold.is_uuid: returns whether a string is a UUID in standard format. It uses a regex because Postgres 15 doesn't have
-- pg_input_is_valid. Internal.
create or replace function leasehold.is_uuid(p_text text)
returns boolean
language sql
immutable
as $$
  select p_text ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$'
$$;

-- leasehold.name_problem: validates a queue or job type name. Returns an error message, or null if the name is valid. Internal.
create or replace function leasehold.name_problem(p_field text, p_name text) returns text
language sql
immutable
parallel safe
return case
  when p_name is null or char_length(p_name) not between 1 and 128 or p_name ~ '[[:cntrl:]]' or p_name ~ e'^\\s|\\s$'
    or p_name in ('.', '..')
    then p_field
      || ': must be 1 to 128 characters, with no control characters or surrounding whitespace, and cannot be "." or ".."'
end;

-- leasehold.json_problem: checks the size and depth of a payload or result. Returns an error message, or null if the value is
-- valid or null. Postgres inlines this function, and the exact size is only computed for values that may exceed the limit. Depth
-- is limited because JavaScript can't serialize very deeply nested values, which would make the job unreadable. Internal.
create or replace function leasehold.json_problem(p_value jsonb, p_max_bytes int) returns text
language sql
stable
as $$
  select case
    when octet_length(p_value::text) > p_max_bytes and leasehold.json_bytes(p_value) > p_max_bytes
      then 'must be at most ' || p_max_bytes::text || ' bytes as JSON text (numbers are written out, so 1e308 counts as 309 digits)'
    -- Each nesting level takes 8 bytes in jsonb, so a value of up to 400 bytes can't have 60 levels and needs no depth check.
    when pg_column_size(p_value) > 400 and p_value @? 'strict $.**{60} ? (@.type() == "array" || @.type() == "object")'
      then 'is nested deeper than 60 levels'
  end
$$;

-- leasehold.types_problem: validates the type annotations for a payload or result. Returns an error message, or null if they are
-- valid. Internal.
-- Type annotations mark which JSON values represent a Date, BigInt, Uint8Array, Set or Map (see shared/lib/values.ts). The
-- database doesn't interpret them, and readers ignore any that don't match the data. They count towards the size limit of the
-- value they describe.
create or replace function leasehold.types_problem(p_types jsonb, p_value jsonb, p_max_bytes int) returns text
language sql
stable
as $$
  select case
    when p_types is null then null
    when leasehold.json_problem(p_types, p_max_bytes - coalesce(leasehold.json_bytes(p_value), 0)) is not null
      then 'must be at most 60 levels deep and, combined with the value they describe, at most ' || p_max_bytes::text || ' bytes as JSON text'
  end
$$;

-- leasehold.json_bytes: returns a value's size as compact JSON text, which is how all size limits are measured. Postgres prints a
-- space after each comma and colon, so we subtract all spaces outside of strings. Internal.
create or replace function leasehold.json_bytes(p_value jsonb) returns int
language sql
immutable
strict
as $$
  select octet_length(t.whole) - (octet_length(t.bare) - octet_length(replace(t.bare, ' ', '')))
  from (
    select w.whole, regexp_replace(replace(replace(w.whole, E'\\\\', ''), E'\\"', ''), '"[^"]*"', '', 'g')
    from (select p_value::text offset 0) w (whole)
    offset 0
  ) t (whole, bare)
$$;

-- leasehold.response_bytes: returns how many bytes a JSON value takes up in a response. Quotes and backslashes count twice,
-- because the value is sent as a string inside another JSON document. The database endpoint encodes columns this way, and AWS
-- Lambda does the same with response bodies. Internal.
--
-- Routines stop adding rows before the response exceeds leasehold.response_limit(), but always return at least the first row.
-- Example: select leasehold.response_bytes(jsonb_build_array(j.payload, j.headers)) from leasehold.jobs j;
create or replace function leasehold.response_bytes(p_value jsonb) returns int
language sql
stable
as $$
  select coalesce(octet_length(to_json(p_value::text)::text), 0)
$$;

-- leasehold.response_limit: returns the maximum total payload size per response (3 MiB), as measured by leasehold.response_bytes.
-- The database's HTTP endpoint allows 10 MiB per response, and AWS Lambda behind API Gateway allows 6 MB. We leave headroom for
-- the other columns, and because the last job that a claim returns can overshoot this limit by 2 MiB. Internal.
create or replace function leasehold.response_limit() returns int
language sql
immutable
as $$
  select 3145728
$$;
