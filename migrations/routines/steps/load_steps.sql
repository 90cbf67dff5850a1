-- leasehold.load_steps: all steps that earlier attempts of a job have recorded. A worker reads them once per attempt. With
-- the fencing token 1, there are none.
-- Returns one row per step; one row of nulls if the job has no steps; and no row if the lease is lost.
-- Example: select * from leasehold.load_steps('…', 'worker-7', 3);
create or replace function leasehold.load_steps(p_job_id uuid, p_owner text, p_fencing_token bigint)
returns table (name text, kind text, state text, result text, result_types text, count int)
language sql
stable
security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set jit = off
as $$
  select t.name, t.kind, t.state, t.result, t.result_types, t.count
  from leasehold.job_state s
  left join leasehold.steps t on t.job_id = s.job_id
  where s.job_id = p_job_id and s.fencing_token = p_fencing_token and s.owner = p_owner and s.run_at > (select clock_timestamp())
$$;
comment on function leasehold.load_steps is 'roles: worker; front: job';
