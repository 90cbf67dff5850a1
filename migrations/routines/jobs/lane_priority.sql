-- leasehold.lane_priority: the priority word of a home lane (the inverse of leasehold.priority_lane).
create or replace function leasehold.lane_priority(p_lane smallint) returns text
language sql
immutable
parallel safe
return ('{urgent,high,normal,low}'::text[])[p_lane];
