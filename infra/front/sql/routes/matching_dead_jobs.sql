-- People retry or discard "all that match" with this answer. So it fails instead of leaving a database out.
declare
  v_rows leasehold_proxy.matching_dead_jobs[];
  v_left_out text;
begin
  select array_agg(distinct a.answer), min(a.database) filter (where a.is_left_out) into v_rows, v_left_out
  from leasehold_all.matching_dead_jobs(p_queue, p_type, p_reason, p_from, p_until, p_limit, p_code, p_after_at, p_after_id) a;
  perform leasehold_front.raise_unavailable(v_left_out);
  return query select * from unnest(v_rows) r order by r.dead_at, r.job_id limit least(greatest(p_limit, 0), 100001);
end;
