-- leasehold.add_question: adds the job for the question of a step. It is a child in the queue of its parent, and starts in
-- the lane of people, so no worker ever gets it. Internal: wait calls it.
create or replace function leasehold.add_question(r leasehold.job_state, t leasehold.steps) returns void
language plpgsql
as $$
declare
  v_id constant uuid := leasehold.new_job_id();
begin
  perform from leasehold.enqueue(v_id, r.queue, 'leasehold.question', t.options || jsonb_build_object('step', t.name),
    p_headers => jsonb_build_object('parent_id', r.job_id), p_actor => r.owner);
  insert into leasehold.children (parent_id, step_id, position, child_id, state) values (r.job_id, t.id, 1, v_id, 'open');
  update leasehold.job_state s set is_linked = true where s.job_id in (r.job_id, v_id);
  perform leasehold.bury(s, clock_timestamp(), r.owner, 'question',
    t.options - 'question' || jsonb_build_object('code', 'question', 'message', t.options ->> 'question'), 'escalated')
  from leasehold.job_state s
  where s.job_id = v_id;
end
$$;
