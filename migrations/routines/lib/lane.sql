-- leasehold.lane: converts a lane name to its number, and raises an error for an unknown name. A lane encodes a row's state or
-- priority, such as 'leased' or 'urgent'. The job_state and outbox_pending tables document them all. Postgres folds the call into
-- a constant during planning, so it costs nothing at run time and still matches partial indexes. Internal.
create or replace function leasehold.lane(p_name text) returns int
language plpgsql
immutable
parallel safe
as $$
begin
  case p_name
    -- Jobs
    when 'leased' then return 0;
    when 'urgent' then return 1;
    when 'high' then return 2;
    when 'normal' then return 3;
    when 'low' then return 4;
    when 'with_person' then return 6;
    when 'escalated' then return 7;
    when 'dead' then return 8;
    when 'parked' then return 9;
    -- Outbox events
    when 'publishable' then return 1;
    when 'held' then return 9;
  end case;
end
$$;

-- leasehold.lanes: converts several lane names to an array of lane numbers, in the same order. Internal.
create or replace function leasehold.lanes(variadic p_names text[]) returns smallint[]
language plpgsql
immutable
parallel safe
as $$
declare
  v_name text;
  v_lanes smallint[];
begin
  foreach v_name in array p_names loop
    v_lanes := v_lanes || leasehold.lane(v_name)::smallint;
  end loop;
  return v_lanes;
end
$$;

-- leasehold.priority_lane: converts a priority name, such as 'urgent', to the number stored in job_state.lane. Returns null if
-- the name is unknown.
create or replace function leasehold.priority_lane(p_priority text) returns smallint
language sql
immutable
parallel safe
return case p_priority when 'urgent' then 1 when 'high' then 2 when 'normal' then 3 when 'low' then 4 end::smallint;

-- leasehold.lane_priority: converts a job's stored priority number (home_lane) to its name, such as 'urgent'. This is the inverse
-- of leasehold.priority_lane.
create or replace function leasehold.lane_priority(p_lane smallint) returns text
language sql
immutable
parallel safe
return ('{urgent,high,normal,low}'::text[])[p_lane];
