-- leasehold.join_state: whether a join or a question is still open, is done or has failed. Internal. The option on_dead says
-- what a dead child means:
--   continue  it has ended
--   fail      the join fails at once, also if the child was cancelled
--   wait      it is open until a person retries or discards it
create or replace function leasehold.join_state(t leasehold.steps) returns text
language sql
stable
as $$
  select case
    when t.options ->> 'on_dead' = 'fail' and bool_or(c.state in ('dead', 'cancelled')) then 'failed'
    when bool_or(c.state = 'open' or c.state = 'dead' and t.options ->> 'on_dead' = 'wait') then 'open'
    else 'done'
  end
  from leasehold.children c
  where c.parent_id = t.job_id and c.step_id = coalesce((t.options -> 'spawn')::bigint, t.id)
$$;
