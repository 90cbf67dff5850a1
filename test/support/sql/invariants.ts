/**
 * The invariants that `audit.ts` checks in the database. Each query returns the ids that break a rule. None calls a routine,
 * because the routine may be the broken part.
 *
 * The proofs replay each job's log, which takes too long to do after every test. So their rules for leases and keys stand here as
 * queries, and their other queries are used as they are.
 */
import { KEY_OPTION_CHECKS } from '../../proofs/simulation/history/check-key-options.ts';
import { STEP_CHECKS } from '../../proofs/simulation/history/check-steps.ts';
import type { Check, HistoryRule } from '../../proofs/simulation/history/report.ts';

export type SqlInvariant = HistoryRule | 'queue_limit' | 'shared_limit';

/** The events that begin or end a lease, each with its neighbours. */
const LEASE_EVENTS = `
  select e.job_id, e.id, e.xact_id, e.type, e.fencing_token, e.details ->> 'lane' is null as by_worker,
    lag(e.type) over w as type_before, lag(e.fencing_token) over w as token_before,
    lead(e.id) over w as next_id, lead(e.type) over w as next_type
  from leasehold.job_events e
  where e.type = 'claimed' or e.next_state is not null
  window w as (partition by e.job_id order by e.id)`;

/** The transaction that last changed one of these settings of the queue `q`. Earlier work followed other values. */
const lastChangeOf = (pattern: string): string => `coalesce((
  select max(c.xact_id) from leasehold.queue_events c
  where c.queue = q.name and c.type = 'configured' and c.details @? '$.fields[*] ? (@.name like_regex "${pattern}")'), '0')`;

const HAS_STAYED_IN_QUEUE = `not exists (
  select from leasehold.job_events m where m.job_id = j.id and m.type = 'edited' and m.details ? 'queue' offset 0)`;

/** The jobs with an ordering key that were added under their queue's current settings. */
const KEYED_JOBS = `
  select j.id as job_id, j.queue, j.ordering_key, j.key_seq, q.key_mode, q.key_concurrency, e.id as created_id, e.xmin as created_by
  from leasehold.jobs j
  join leasehold.queues q on q.name = j.queue
  cross join lateral (select x.id, x.xmin, x.xact_id from leasehold.job_events x where x.job_id = j.id and x.type = 'created' limit 1) e
  where j.ordering_key is not null and e.xact_id >= ${lastChangeOf('^key_')} and ${HAS_STAYED_IN_QUEUE}`;

const LEAVES_KEY = `'completed', 'cancelled', 'dead', 'escalated'`;

/** Returns the jobs that began a span while their scope was full. `spans` returns `job_id, scope, room, from_id, to_id`. */
const overfull = (spans: string): string => `
  select job_id from (
    select s.job_id, s.room, c.change, sum(c.change) over (partition by s.scope order by c.id) as taken
    from (${spans}) s (job_id, scope, room, from_id, to_id), lateral (values (s.from_id, 1), (s.to_id, -1)) c (id, change)
  ) counted where change = 1 and taken > room`;

const CHECKS: readonly Check<SqlInvariant>[] = [
  [
    'tokens_grow',
    'was claimed under a token that did not grow',
    `select job_id from lease_events where type = 'claimed' and fencing_token <= token_before`,
  ],
  [
    'leases_overlap',
    'was claimed while it was leased',
    `select job_id from lease_events where type = 'claimed' and type_before = 'claimed'`,
  ],
  [
    'no_lost_reports',
    'has ended an attempt without its lease',
    `select job_id from lease_events where type <> 'claimed' and (type_before <> 'claimed' or token_before <> fencing_token)`,
  ],
  [
    'ends_once',
    'has ended twice, or is still live after its end',
    `select job_id from (select job_id from leasehold.finished_jobs union all select job_id from leasehold.job_state) places
     group by job_id having count(*) > 1`,
  ],
  [
    'accepted_is_kept',
    'is neither live nor finished',
    `select id from leasehold.jobs except select job_id from leasehold.job_state except select job_id from leasehold.finished_jobs`,
  ],
  [
    'log_rebuilds_state',
    'has another lease or token than its log says',
    `select l.job_id from lease_events l where l.next_id is null and (
       select s.fencing_token <> l.fencing_token or (s.lane in (0, 6)) <> (l.type = 'claimed')
       from leasehold.job_state s where s.job_id = l.job_id)`,
  ],
  [
    // Its holder would still be at work, and its key and permits would already be free.
    'log_rebuilds_state',
    'has ended while its lease went on',
    `select l.job_id from lease_events l where l.next_id is null and l.type = 'claimed'
       and (select true from leasehold.finished_jobs f where f.job_id = l.job_id)`,
  ],
  [
    // An expired lease has ended before its event says so.
    'queue_limit',
    'was claimed while its queue was at its limit',
    overfull(`
      select l.job_id, q.name, q.concurrency, l.id, l.next_id
      from lease_events l
      cross join lateral (select * from leasehold.jobs x where x.id = l.job_id offset 0) j
      join leasehold.queues q on q.name = j.queue and q.concurrency is not null
      where l.type = 'claimed' and l.by_worker and l.xact_id >= ${lastChangeOf('^concurrency$')} and ${HAS_STAYED_IN_QUEUE}
        and coalesce(l.next_type <> 'lease_expired',
          (select s.run_at > clock_timestamp() and s.claim_id is not null from leasehold.job_state s where s.job_id = j.id))`),
  ],
  ['shared_limit', 'got a permit while its key had none left', 'table test_audit.excess_permits'],
  [
    'ordering_key',
    'was claimed while its key was at its limit',
    overfull(`
      select k.job_id, array[k.queue, k.ordering_key], k.key_concurrency, e.id,
        (select min(n.id) from leasehold.job_events n where n.job_id = e.job_id and n.id > e.id and n.next_state is not null)
      from keyed_jobs k, lateral (select * from leasehold.job_events x where x.job_id = k.job_id offset 0) e
      where e.type = 'claimed' and e.details ->> 'lane' is null`),
  ],
  [
    // When a type changes its queue, an unblocked job may be parked again without an event.
    'ordering_key',
    'was unblocked while its key was at its limit',
    overfull(`
      select k.job_id, array[k.queue, k.ordering_key], k.key_concurrency, e.id,
        (select min(n.id) from leasehold.job_events n where n.job_id = e.job_id and n.id > e.id and n.type in (${LEAVES_KEY}))
      from keyed_jobs k, lateral (select * from leasehold.job_events x where x.job_id = k.job_id offset 0) e
      where k.key_mode = 'ordered' and e.type = 'unparked'
        and not exists (select from leasehold.job_events m where m.type = 'edited' and m.details ? 'queue')
        and not exists (select from leasehold.queues m where m.shares_keys_with is not null)`),
  ],
  [
    // A job may pass one that was not committed yet. The window only spares us a comparison of all pairs.
    'ordering_key',
    'has passed an earlier job of its key',
    `with turns as materialized (
       select k.*, e.type, e.xmin as turn_by, coalesce(e.id, 1e18) as turn_id,
         max(coalesce(e.id, 1e18)) over (partition by k.queue, k.ordering_key order by k.key_seq) as latest_id
       from keyed_jobs k
       left join lateral (
         select x.id, x.type, x.xmin from leasehold.job_events x
         where x.job_id = k.job_id and x.type in ('unparked', 'claimed', ${LEAVES_KEY}) order by x.id limit 1
       ) e on true
       where k.key_mode = 'ordered'
     )
     select t.job_id from turns t
     where case when t.type in ('unparked', 'claimed') and t.turn_id < t.latest_id then exists (
       select from turns p
       where (p.queue, p.ordering_key) = (t.queue, t.ordering_key) and p.key_seq < t.key_seq and t.turn_id between p.created_id and p.turn_id
         and pg_xact_commit_timestamp(p.created_by) <= pg_xact_commit_timestamp(t.turn_by)) end`,
  ],
  [
    'nothing_left_behind',
    'stays parked, although nothing holds its key and no check is pending',
    `select min(s.job_id::text) from leasehold.job_state s
     join leasehold.queues q on q.name = s.queue and q.free_keys_after is null and q.shares_keys_with is null
     where s.ordering_key is not null
     group by s.queue, s.ordering_key
     having every(s.lane = 9 and s.after_job_id is null and q.key_mode = 'ordered')
       and not exists (select from leasehold.keys_to_check c where c.queue = s.queue and c.key = s.ordering_key)
       and not exists (select from leasehold.rollbacks b where b.ordering_key = s.ordering_key and b.ended_at is null)`,
  ],
  [
    'aggregate_order',
    'is neither pending nor published, or both',
    `select id from (
       select id, 0 from leasehold.outbox_events
       union all select event_id, 1 from leasehold.outbox_pending
       union all select event_id, 1 from leasehold.outbox_published
     ) places (id, place) group by id having sum(place) <> 1`,
  ],
  // That check assumes that no debounced job has a delay, which only holds in the proofs.
  ...KEY_OPTION_CHECKS.filter(([, text]) => text !== 'is due after its longest wait'),
  ...STEP_CHECKS,
];

/** Returns `rule, text, id` for the first job or event that fails each check. */
export const FIND_FAULTS = `
  with lease_events as materialized (${LEASE_EVENTS}), keyed_jobs as materialized (${KEYED_JOBS})
  ${CHECKS.map(
    ([rule, text, query]) =>
      `select '${rule}' as rule, $t$${text}$t$ as text, min(id::text) as id from (${query}) found (id) having count(*) > 0`,
  ).join(' union all ')}`;

/** Permits leave no history, so a trigger counts them whenever one is taken. */
export const WATCH_PERMITS = `
  create schema test_audit;
  create table test_audit.excess_permits (job_id uuid);
  create function test_audit.count_permits() returns trigger language plpgsql security definer as $$
  begin
    insert into test_audit.excess_permits
    select new.job_id from leasehold.permits p
    where p.key_id = new.key_id and p.state = 'held' and (
      select s.fencing_token = p.fencing_token and s.lane = 0 and s.run_at > clock_timestamp() from leasehold.job_state s where s.job_id = p.job_id)
    having count(*) > coalesce(
      (select l.concurrency from leasehold.limits l where l.id = new.key_id),
      (select l.concurrency from leasehold.limits l where l.id = split_part(new.key_id, ':', 1)));
    return null;
  end $$;
  create trigger count_permits after insert or update of state on leasehold.permits
    for each row when (new.state = 'held') execute function test_audit.count_permits()`;
