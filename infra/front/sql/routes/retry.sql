-- One call per queue. p_per_second holds for all of them together.
declare
  v_rows leasehold_proxy.retry[] := '{}';
  s record;
begin
  for s in select * from leasehold_front.split_by_queue(p_job_ids, 1000) loop
    v_rows := v_rows || leasehold_queue.retry(
      s.queue, s.items, p_reason, p_actor, p_per_second, p_from_step,
      p_ahead + (select count(*)::int from unnest(v_rows) r where r.outcome = 'retried')
    );
  end loop;
  return query select * from unnest(v_rows) r order by r.job_id;
end;
