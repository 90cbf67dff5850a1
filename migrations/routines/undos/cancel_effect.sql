-- leasehold.cancel_effect: what a cancel of this job would do, as {"undos", "pivot"}, or null if it has neither. Internal.
create or replace function leasehold.cancel_effect(p_job_id uuid) returns jsonb
language plpgsql
stable
as $$
begin
  return nullif(jsonb_build_object(
    'undos', (select count(*) from leasehold.saga_jobs(p_job_id) j join leasehold.undos u on u.owner_id = j.job_id where leasehold.is_undo_held(u)),
    'pivot', (select u.step from leasehold.undos u where u.owner_id = p_job_id and u.is_pivot and u.state = 'held' order by u.seq desc limit 1)
  ), '{"undos": 0, "pivot": null}');
end
$$;
