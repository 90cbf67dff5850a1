-- leasehold.iso: a time as ISO 8601 in UTC with milliseconds, in any time zone of the session. Null for infinity.
create or replace function leasehold.iso(p_at timestamptz) returns text
language sql
stable
return to_char(p_at at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.MS"Z"');

-- leasehold.time_cursor: the cursor of a list that is sorted by time and id: "<microseconds since 1970>_<id>". Internal.
create or replace function leasehold.time_cursor(p_at timestamptz, p_id anyelement) returns text
language sql
stable
as $$
  select format('%s_%s', (extract(epoch from p_at) * 1000000)::bigint, p_id)
$$;

-- leasehold.is_uuid: whether a text is a UUID in its usual form. Postgres 15 has no pg_input_is_valid. Internal.
create or replace function leasehold.is_uuid(p_text text)
returns boolean
language sql
immutable
as $$
  select p_text ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$'
$$;

-- leasehold.name_problem: why a text is not a valid name for a queue or type, or null when it is valid. Internal.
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

-- leasehold.json_problem: the rule that a payload or result breaks, or null. Null for null. Internal.
-- Postgres inlines it. Only a value near the limit pays for the exact count. The depth is limited because JavaScript cannot
-- write a very deep value, so nobody could read its job.
create or replace function leasehold.json_problem(p_value jsonb, p_max_bytes int) returns text
language sql
stable
as $$
  select case
    when octet_length(p_value::text) > p_max_bytes and leasehold.json_bytes(p_value) > p_max_bytes
      then 'must be at most ' || p_max_bytes::text || ' bytes as JSON text (numbers are written out, so 1e308 counts as 309 digits)'
    -- Each level takes 8 bytes as jsonb, so a small value needs no search.
    when pg_column_size(p_value) > 400 and p_value @? 'strict $.**{60} ? (@.type() == "array" || @.type() == "object")'
      then 'is nested deeper than 60 levels'
  end
$$;

-- leasehold.types_problem: the rule that the type annotations of a payload or result break, or null. Internal.
-- Type annotations say which values in the JSON are a Date, a BigInt, a Uint8Array, a Set or a Map (shared/lib/values.ts).
-- The database only stores them, and readers ignore those that don't fit. They share the size limit of their value.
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

-- leasehold.json_bytes: the size of a value as compact JSON text, which is what every limit counts. Postgres writes a space
-- after each comma and colon, so those outside of strings are taken off. Internal.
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

-- leasehold.response_bytes: how many bytes a JSON value takes in a response. Internal.
-- A response carries the value as JSON text inside another JSON text, so quotes and backslashes count twice. The
-- database endpoint sends columns this way, and AWS Lambda the body of its responses.
--
-- Routines stop before the row that would exceed leasehold.response_limit(). They always return the first row.
-- Example: select leasehold.response_bytes(jsonb_build_array(j.payload, j.headers)) from leasehold.jobs j;
create or replace function leasehold.response_bytes(p_value jsonb) returns int
language sql
stable
as $$
  select coalesce(octet_length(to_json(p_value::text)::text), 0)
$$;

-- leasehold.response_limit: how many bytes of payloads one response may hold, as leasehold.response_bytes counts them: 3 MiB.
-- The database endpoint allows 10 MiB per response, and API Gateway in front of AWS Lambda 6 MB. The difference is for
-- the other columns, and for the last job of a claim, which can add 2 MiB. Internal.
create or replace function leasehold.response_limit() returns int
language sql
immutable
as $$
  select 3145728
$$;
