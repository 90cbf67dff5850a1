/** The due times by the tables alone. A job that needs a slot is due since the latest end of an attempt, if one is free. */
export const EARLIEST = `
  with leases as (select queue from leasehold.job_state where lane = 0 and run_at > now()),
  times (what, at) as (
    select 'a job of ' || s.queue, greatest(
      s.run_at,
      (select r.at + q.rate_limit_per_ms * interval '1 ms' from leasehold.rate_starts r
       where r.queue = s.queue order by r.at desc offset q.rate_limit_units - 1 limit 1),
      (select max(e.at) from leasehold.job_events e join leasehold.jobs j on j.id = e.job_id
       where e.next_state is not null and ($1::int is not null or q.concurrency is not null and j.queue = s.queue)))
    from leasehold.job_state s join leasehold.queues q on q.name = s.queue
    where s.lane <= 4 and q.paused_at is null and (s.lane = 0 and s.run_at > now()
      or ((select count(*) from leases l where l.queue = s.queue) >= q.concurrency or (select count(*) from leases) >= $1) is not true)
    union all select 'an expiry', expires_at from leasehold.job_state where lane in (1, 2, 3, 4, 9) and attempt = 0
    union all select 'the job of an undo', greatest(min(u.owed_at), (select max(e.at) from leasehold.job_events e where e.job_id = u.job_id and e.type = 'undo'))
      from leasehold.undos u where u.state = 'owed' group by u.job_id having count(u.undo_job_id) = 0
    union all select 'the list of ' || id, check_at from leasehold.limit_keys
    union all select 'the turn of ' || t.key_id, greatest(t.since, k.paused_until, k.used_at + k.debt * l.per_ms / l.units * interval '1 ms',
        (select max(e.at) from leasehold.job_events e join leasehold.jobs j on j.id = e.job_id where j.queue = t.queue))
      from leasehold.tickets t join leasehold.limits l on l.id = split_part(t.key_id, ':', 1) left join leasehold.limit_keys k on k.id = t.key_id
      where t.due_at is null and t.step = '' and not exists (
        select from leasehold.job_state s where s.queue = t.queue and s.lane <= 4 and s.run_at < now() + interval '1 day')
    union all select 'a schedule', next_slot_at from leasehold.schedules
    union all select 'an event', greatest(s.leased_until, e.created_at, (select h.run_at from leasehold.outbox_holds h where h.aggregate_id = e.aggregate_id))
      from leasehold.outbox_pending p join leasehold.outbox_events e using (position) join leasehold.outbox_shards s on s.shard = p.shard
  )
  select what, at from times where at < now() + interval '1 day' order by at limit 1`;
