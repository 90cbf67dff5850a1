-- leasehold.require_job: raises LH001 if this database does not have the job. Without it, a handler that opens its
-- transaction in the wrong database would only see a lost lease. Internal.
create or replace function leasehold.require_job(p_job_id uuid) returns void
language plpgsql
stable
as $$
begin
  if not exists (select from leasehold.jobs j where j.id = p_job_id) then
    raise exception using
      errcode = 'LH001',
      message = 'job_id: this database does not have the job; open the transaction in the database of its queue';
  end if;
end
$$;
