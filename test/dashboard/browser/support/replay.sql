-- Spreads the jobs that have run over the last two days. A job that succeeded is repeated, in the rhythm of a day whose busiest
-- hour has just passed. A dead job only moves. Each stays on its side of the deployment, 50 minutes ago.
-- A copy differs from its job only in its id and its times.
set local session_replication_role = replica; -- The log rejects deletes.
select from leasehold.maintenance where kind = 'cursor' and name = 'stats' for update;
select setseed(0.47);

create temporary table originals on commit drop as
select j.id, j.created_at, j.payload, s.job_id is not null as is_dead,
  exists (select from leasehold.job_events e where e.job_id = j.id and e.type = 'claimed' and e.actor like '%@1.5.0') as is_new
from leasehold.jobs j
left join leasehold.job_state s on s.job_id = j.id
where s.job_id is null or s.stop_reason is not null;

create temporary table copies on commit drop as
with planned (source, created_at, minutes_ago) as (
  select id, created_at, step * 10 + 1 + random() * 9
  from (
    select o.*, step, random() as lot
    from generate_series(0, 2 * 144) step
    join originals o on not o.is_dead and o.is_new = (step < 5)
  ) drawn
  where lot < (0.17 + 0.12 * cos((step - 9) * pi() / 72)) * (1 - step / 2000.0)
  union all
  select id, created_at,
    case
      when is_new then 4 + random() * 42
      when payload ->> 'region' = 'us' then 52 + random() * 120
      -- These errors are not new: the first of each kind is more than a day old.
      when row_number() over (partition by payload -> 'card' order by id) = 1 then 1500 + random() * 600
      else 200 + random() * 1100
    end
  from originals
  where is_dead
),
timed as (select *, now() - minutes_ago * interval '1 minute' as at from planned)
select source, at - created_at as shift,
  (left(leasehold.min_job_id(at)::text, 14) || '7' || right(gen_random_uuid()::text, 21))::uuid as id
from timed;

-- Moves each time in a row, also those in its JSON.
create function pg_temp.shifted(fields jsonb, shift interval) returns jsonb language sql as $$
  select fields || coalesce(jsonb_object_agg(f.key, leasehold.iso(f.value::timestamptz + shift)), '{}')
  from jsonb_each_text(fields) f
  where f.value ~ '^\d{4}-\d\d-\d\dT'
$$;

insert into leasehold.jobs
select r.*
from copies c
join leasehold.jobs j on j.id = c.source,
jsonb_populate_record(j, pg_temp.shifted(to_jsonb(j), c.shift) || jsonb_build_object('id', c.id)) r;

insert into leasehold.job_state
select r.*
from copies c
join leasehold.job_state s on s.job_id = c.source,
jsonb_populate_record(s, pg_temp.shifted(to_jsonb(s), c.shift) || jsonb_build_object('job_id', c.id)) r;

update leasehold.job_tags t set job_id = c.id from copies c where c.source = t.job_id;

insert into leasehold.job_events
select r.*
from (
  select e as event, c.id, c.shift
  from copies c
  join leasehold.job_events e on e.job_id = c.source
  order by e.at + c.shift, e.id
) o,
jsonb_populate_record(o.event, jsonb_build_object(
  'id', nextval('leasehold.job_event_id'), 'xact_id', leasehold.log_xact_id(), 'job_id', o.id,
  'at', (o.event).at + o.shift, 'since', (o.event).since + o.shift, 'run_at', (o.event).run_at + o.shift,
  'details', pg_temp.shifted((o.event).details, o.shift)
)) r;

delete from leasehold.job_events where job_id in (select id from originals);
delete from leasehold.job_state where job_id in (select id from originals);
delete from leasehold.jobs where id in (select id from originals);
delete from leasehold.stats;
delete from leasehold.backlog_stats;
delete from leasehold.worker_stats;
update leasehold.maintenance set xact_id = '0', event_id = 0 where kind = 'cursor' and name = 'stats';
