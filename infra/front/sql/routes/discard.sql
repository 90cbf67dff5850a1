-- One call per queue.
return query
  select r.*
  from leasehold_front.split_by_queue(p_job_ids, 1000) s, unnest(leasehold_queue.discard(s.queue, s.items, p_reason, p_actor)) r
  order by r.job_id;
