-- converts: 0c8fda053a9961e3
alter table leasehold.installation rename rejected to rejected_environment;
alter table leasehold.maintenance rename passed to kept_jobs;
alter table leasehold.maintenance rename settings to retention_hash;
alter table leasehold.job_state rename step to heartbeat_step;
alter index leasehold.job_state_stopped_by_age rename to job_state_stopped_or_retrying;

-- An index has its own names for its columns.
alter table leasehold.jobs rename ended_job_id to source_job_id;
alter index leasehold.jobs_ended_job rename to jobs_source_job;
alter table leasehold.jobs_source_job rename ended_job_id to source_job_id;

alter table leasehold.parents_to_wake rename to jobs_to_wake;
alter table leasehold.jobs_to_wake rename parent_id to job_id;
alter table leasehold.jobs_to_wake rename constraint parents_to_wake_pkey to jobs_to_wake_pkey;
alter table leasehold.jobs_to_wake_pkey rename parent_id to job_id;
alter sequence leasehold.parents_to_wake_id_seq rename to jobs_to_wake_id_seq;

-- From Postgres 18 on, each "not null" is a constraint that is named after its table and column.
do $$
declare
  c record;
begin
  for c in
    select k.conrelid::regclass as relation, k.conname, n.new_name
    from pg_constraint k
    join (values
      ('job_state_step_not_null', 'job_state_heartbeat_step_not_null'),
      ('parents_to_wake_parent_id_not_null', 'jobs_to_wake_job_id_not_null'),
      ('parents_to_wake_id_not_null', 'jobs_to_wake_id_not_null')
    ) n (old_name, new_name) on k.conname = n.old_name
    where k.connamespace = 'leasehold'::regnamespace
  loop
    execute format('alter table %s rename constraint %I to %I', c.relation, c.conname, c.new_name);
  end loop;
end
$$;

-- Routines fill this type by position, so the new attribute can't go at its end.
alter type leasehold.claimed_job
  drop attribute stops_at_crash,
  drop attribute is_first_lease,
  drop attribute has_steps,
  add attribute is_cut_short boolean,
  add attribute stops_at_crash boolean,
  add attribute is_first_lease boolean,
  add attribute has_steps boolean;

create sequence leasehold.standby_barrier;

-- rc.1 stored the request to replace a running job as a cancel without a time.
alter table leasehold.job_state add replace_requested_by text;
update leasehold.job_state
set (replace_requested_by, cancel_requested_by, cancel_reason) = (cancel_requested_by, null, null)
where cancel_requested_at is null and num_nonnulls(cancel_requested_by, cancel_reason) > 0;

-- An undo job would take this sentence for its step's result, and undo what never happened.
update leasehold.steps set result = '"/not_happened"'
where name = '/outcome' and result = '"The step has not happened, so there is nothing to undo."';

update leasehold.migrations set hash = '423a74e351710131' where version = 1;
