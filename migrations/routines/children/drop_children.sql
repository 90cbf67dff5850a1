-- leasehold.drop_children: withdraws the questions that a job no longer waits for, and forgets the children of its deleted
-- steps. These children continue. It never waits for a lock; a later call removes what it has skipped. Internal.
create or replace function leasehold.drop_children(p_job_id uuid) returns void
language plpgsql
as $$
begin
  perform leasehold.withdraw_question(c.child_id)
  from leasehold.children c
  where c.parent_id = p_job_id and c.position = 1 and c.state = 'open';
  delete from leasehold.children c
  where c.ctid = any (array(
    select x.ctid from leasehold.children x
    where x.parent_id = p_job_id and x.step_id not in (select t.id from leasehold.steps t where t.job_id = p_job_id)
    for update skip locked
  ));
end
$$;
