-- leasehold.error_code: the code by which a failure is grouped and found. p_otherwise stands in for a missing code: the
-- reason why the job stopped, or the type of the event. Internal.
create or replace function leasehold.error_code(p_error jsonb, p_otherwise text) returns text
language sql
immutable
parallel safe
return coalesce(p_error ->> 'code', p_otherwise);
