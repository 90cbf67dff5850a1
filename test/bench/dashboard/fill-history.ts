import type pg from 'pg';
import { uuidv7 } from 'uuidv7';

const FILL = `with made as materialized (
    select
      n, at, 'queue-' || n % 6 as queue, 'type.' || n % 30 as type,
      (left(leasehold.min_job_id(at)::text, 14) || '7' || right(gen_random_uuid()::text, 21))::uuid as id,
      exp(2 + 6 * random()) * interval '1 ms' as wait, exp(3 + 6 * random()) * interval '1 ms' as run,
      jsonb_build_object('code', 'code_' || n / 30 % 3, 'message', 'The provider refused order ' || n || '.') as error,
      case n % 107 when 0 then 8 when 1 then 8 when 2 then 7 else case when n % 107 < 7 then 3 end end as lane
    from generate_series(1, $1::int) n,
      lateral (select now() - interval '1 min' - $2::interval * (1 - n / $1::float8) as at) t
  ),
  jobs as (
    insert into leasehold.jobs (id, run_at, created_at, max_attempts, home_lane, queue, type, payload, created_by, tags, headers)
    select id, at, at, 15, 3, queue, type,
      jsonb_build_object('customer_id', 'cus_' || n, 'order', jsonb_build_object('id', n, 'note', repeat(md5(n::text), 6))),
      'shop', case when n % 10 = 0 then array['tenant:' || n % 70] end,
      jsonb_build_object('traceparent', '00-' || lpad(n::text, 32, '0') || '-b7ad6b7169203331-01')
    from made
    returning id, tags, queue
  ),
  tags as (insert into leasehold.job_tags (tag, job_id, queue) select unnest(tags), id, queue from jobs),
  states as (
    insert into leasehold.job_state (job_id, max_attempts, home_lane, run_at, lane, queue, stop_reason, stopped_at, error, fingerprint)
    select id, 15, 3, case when n % 107 in (3, 4) then at + interval '8 days' else at end, lane, queue,
      case when lane > 3 then 'attempts_used_up' end, case when lane > 3 then at end, case when lane > 3 then error end,
      case n % 107 when 4 then error ->> 'code' end
    from made where lane is not null
  )
  insert into leasehold.job_events (job_id, at, since, fencing_token, attempt, type, actor, next_state, error, run_ms, details)
  select m.id, m.at + e.after, m.at + e.since, e.attempt, e.attempt, e.type, 'worker#1@' || case when m.at > now() - interval '3 days' then 'v2' else 'v1' end, e.state,
    case e.type when 'failed' then m.error end, case e.type when 'step' then n % 900 end,
    case e.type when 'step' then jsonb_build_object('kind', 'step', 'state', 'done', 'name', chr(103 + n / 30 % 5) || '-' || n) end
  from made m,
    lateral (select case lane when 8 then 'dead' when 7 then 'escalated' else 'pending' end, lane > 3 or n % 107 = 4 or lane is null and n % 19 = 0) f (state, fails),
    lateral (values
      (1, 'created', interval '0', null::interval, null::int, null, true),
      (2, 'claimed', wait, interval '0', 1, null, fails),
      (3, 'failed', wait + run, wait, 1, f.state, fails),
      (4, f.state, wait + run, null, 1, null, lane > 3),
      (5, 'claimed', 2 * wait + run, wait + run, 2, null, lane is null),
      (6, 'step', 2 * (wait + run), null, 2, null, lane is null and n % 30 < 10),
      (7, 'completed', 2 * (wait + run), 2 * wait + run, 2, 'succeeded', lane is null)
    ) e (place, type, after, since, attempt, state, happens)
  where e.happens
  order by n, e.place`;

/**
 * Writes the history of 6 queues and 30 types, evenly over the last `span`. Per 100 finished jobs, about 5 were retried once,
 * and there are 7 more: 2 dead, 1 that needs a person, 1 scheduled, 1 retrying and 2 waiting.
 * The jobs of 10 types have one of 5 steps.
 */
export async function fillHistory(pool: pg.Pool, finished: number, span: string): Promise<void> {
  await pool.query(FILL, [Math.round(finished * 1.07), span]);
}

/** Gives a tag to `count` of the newest jobs, taking one job in every `step`. */
export async function fillTag(
  pool: pg.Pool,
  tag: string,
  count: number,
  step: number,
): Promise<void> {
  await pool.query(
    `with tagged as (
      update leasehold.jobs set tags = tags || $1::text
      where id in (
        select id from (select id, row_number() over (order by id desc) as n from leasehold.jobs) j
        where n % $3::int = 0 and n <= $2::int * $3::int
      )
      returning id, queue
    )
    insert into leasehold.job_tags (tag, job_id, queue) select $1, id, queue from tagged`,
    [tag, count, step],
  );
}

/** Makes a job the parent of the oldest jobs, in its step `parts`, and gives it a loop with as many iterations. */
export async function fillWorkflow(pool: pg.Pool, jobId: string, count: number): Promise<void> {
  await pool.query(
    `with steps as (
      insert into leasehold.steps (job_id, name, kind, state, fencing_token, started_at, count)
      values ($1, 'parts', 'spawn', 'done', 1, now() - interval '1 hour', 0), ($1, 'pages', 'loop', 'done', 1, now() - interval '1 hour', $2)
      returning id, kind
    ),
    added as (
      update leasehold.jobs set added_by = $1, origin = jsonb_build_object('parent_id', $1::uuid)
      where id in (select id from leasehold.jobs where id <> $1 order by id limit $2::int)
      returning id
    ),
    children as (
      insert into leasehold.children (parent_id, step_id, position, child_id, awaited_id, state)
      select $1, s.id, row_number() over (), a.id, a.id, 'succeeded' from added a, steps s where s.kind = 'spawn'
    )
    insert into leasehold.job_events (job_id, at, type, actor, details)
    select $1, now() - ($2 - n) * interval '100 ms', 'step', 'worker', jsonb_build_object('name', e.name, 'kind', e.kind, 'state', 'done')
    from generate_series(1, $2) n, lateral (values ('pages/' || n - 1 || '/read', 'step'), ('pages', 'loop')) e (name, kind)
    order by n`,
    [jobId, count],
  );
}

/** Links the newest jobs to one job, as if its handler had enqueued them. */
export async function fillAdded(pool: pg.Pool, jobId: string, count: number): Promise<void> {
  await pool.query(
    'update leasehold.jobs set added_by = $1 where id in (select id from leasehold.jobs order by id desc limit $2::int)',
    [jobId, count],
  );
}

/**
 * Gives the limit `plan` this many keys that are in use and have their own values. As many jobs wait for it, and as many for
 * their turn in the queue `fair`. Half of them belong to one tenant, and the rest to 250 others.
 */
export async function fillLimits(pool: pg.Pool, count: number): Promise<void> {
  await pool.query(`insert into leasehold.limits (id, concurrency) values ('plan', 1);
    select leasehold.configure_queue('fair', '{"key_mode": "fair", "key_concurrency": 1}', 'bench')`);
  await pool.query(
    `with own as (
      insert into leasehold.limits (id, concurrency) select 'plan:tenant-' || generate_series(0, $1::int - 1), 2 returning id
    )
    insert into leasehold.limit_keys (id, used, used_at) select id, 1, now() from own`,
    [count],
  );
  const tenants = Array.from({ length: 500 }, (_, n) => `tenant-${n % 2 === 0 ? 0 : n}`);
  for (let added = 0; added < count; added += tenants.length) {
    const jobs = tenants.flatMap((key) => [
      { id: uuidv7(), queue: 'fair', type: 'fair', ordering_key: key },
      {
        id: uuidv7(),
        queue: 'limited',
        type: 'limited',
        limits: [{ key_id: `plan:${key}`, cost: 1 }],
      },
    ]);
    await pool.query(`select leasehold.enqueue_batch($1, 'bench')`, [JSON.stringify(jobs)]);
  }
}

/** Starts the first job of the queue `young`, whose charts then come from the history. */
export async function fillYoungQueue(pool: pg.Pool): Promise<void> {
  const job = { id: uuidv7(), queue: 'young', type: 'young' };
  await pool.query(`select leasehold.enqueue_batch($1, 'bench')`, [JSON.stringify([job])]);
  await pool.query(
    `insert into leasehold.job_events (job_id, at, since, type, actor) values ($1, now(), now(), 'claimed', 'worker')`,
    [job.id],
  );
}
