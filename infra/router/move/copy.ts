/** Copies the rows of a move to its target, and deletes them from the database that no longer has the queues. */
import { checkJobIds, checkLinks } from './checks.ts';
import { jobPages, JOBS_PER_PAGE } from './session.ts';
import type { Move, Session } from './session.ts';
import { JOB_TABLES, NEW_VALUES, QUEUE_TABLES, SEQUENCES } from './tables.ts';

/** Copies the finished jobs, with one commit per page. It lists the other jobs for `copyChangedJobs`. */
export async function copyHistory(move: Move): Promise<void> {
  const { source, target, queues } = move;
  // The source has counted the copied events, so the charts of the target must start after transaction 0.
  await target.rows(`update leasehold.maintenance set xact_id = '1' where xact_id = '0'`);
  let count = 0;
  for await (const ids of jobPages(source, queues)) {
    await source.transaction(async () => {
      const finished = await source.rows<{ id: string }>(
        `with live as (
           insert into leasehold_guard.changed_jobs select job_id from leasehold.job_state where job_id = any ($1)
           returning job_id
         )
         select unnest($1::uuid[]) as id except select job_id from live`,
        [ids],
      );
      const finishedIds = finished.map(({ id }) => id);
      await target.transaction(() => copyJobs(move, finishedIds));
      count += finished.length;
    }, 'repeatable read');
    await move.report('history', count);
  }
}

/**
 * Goes once through the jobs that the guard has listed as changed, and replaces their copies. Returns how many.
 * The target must be in a transaction.
 */
export async function copyChangedJobs(
  move: Move,
  onPage?: (jobs: number) => void | Promise<void>,
): Promise<number> {
  const { source } = move;
  // Stop at the job that is the newest now, or fast producers would keep this round going for ever.
  const last = await source.value<string | null>(
    'select job_id from leasehold_guard.changed_jobs order by job_id desc limit 1',
  );
  let count = 0;
  let ids: string[] = [];
  do {
    // Read the list and the rows in one snapshot, so that a later change stays in the list.
    await source.transaction(async () => {
      ids = await source.value(
        `array(select distinct job_id from leasehold_guard.changed_jobs
         where ($1::uuid is null or job_id > $1) and job_id <= $2 order by job_id limit $3)`,
        [ids.at(-1), last, JOBS_PER_PAGE],
      );
      await source.rows('delete from leasehold_guard.changed_jobs where job_id = any ($1)', [ids]);
      // A slow transaction may have listed jobs of other queues, for an earlier move that was undone.
      const own = await source.value<string[]>(
        'array(select unnest($1::uuid[]) except select id from leasehold.jobs where id = any ($1) and queue <> all ($2))',
        [ids, move.queues],
      );
      await checkLinks(move, own);
      await checkJobIds(move, own);
      await deleteJobs(move.target, own);
      await copyJobs(move, own);
    }, 'repeatable read');
    count += ids.length;
    await onPage?.(ids.length);
  } while (ids.length === JOBS_PER_PAGE);
  return count;
}

async function copyJobs(move: Move, ids: readonly string[]): Promise<void> {
  if (ids.length === 0) return;
  for (const [table, rows] of Object.entries(JOB_TABLES)) {
    await copyRows(move, table, `select * from leasehold.${table} where ${rows}`, [ids]);
  }
}

/** The counted events and those that are not counted yet, in the steps of `leasehold.roll_up_stats`. */
const STATS = `
  select step_seconds, at, queue, type, fingerprint, sum(done), sum(retried), sum(dead), sum(waits), sum(runs),
    min(first_at), max(last_at), (array_agg(last_job_id order by last_at desc))[1], sum(waited), sum(expired), sum(caught), sum(late), step_kind,
    max(step_sample), sum(added)
  from (
    select * from leasehold.stats
    union all
    select step, date_bin(make_interval(secs => step), at, 'epoch'), queue, type, fingerprint, done, retried, dead, waits, runs,
      first_at, last_at, last_job_id, waited, expired, caught, late, step_kind, step_sample, added
    from leasehold.count_events((leasehold.tally_events(pg_snapshot_xmax(leasehold.log_snapshot()), null)).tallies), unnest('{60, 1800, 7200}'::int[]) step
  ) s
  where ${QUEUE_TABLES.stats}
  group by 1, 2, 3, 4, 5, step_kind`;

/** The same for workers and versions. */
const WORKER_STATS = `
  select queue, worker, version, min(first_at), max(last_at), sum(done), sum(failed)
  from (
    select * from leasehold.worker_stats
    union all
    select * from leasehold.count_workers((leasehold.tally_events(pg_snapshot_xmax(leasehold.log_snapshot()), null)).tallies)
  ) w
  where ${QUEUE_TABLES.worker_stats}
  group by 1, 2, 3`;

/** Claims read only the starts within the interval of a limit. */
const RECENT_STARTS = `
  select r.* from leasehold.queues q
  join leasehold.rate_starts r on r.queue = q.name
    and r.at >= now() - q.rate_limit_per_ms * interval '1 millisecond'
  where q.name = any ($1)`;

const SLOTS = `select * from leasehold.schedule_slots where ${QUEUE_TABLES.schedule_slots}`;

/** Copies the slots of schedules before the freeze, because there can be years of them. Returns until when they are complete. */
export async function copyOldSlots(move: Move): Promise<string> {
  const until = await move.source.value<string>(
    `select least(min(decided_until), now() - interval '1 hour')::text from leasehold.schedules where queue = any ($1)`,
    [move.queues],
  );
  await move.source.transaction(() => copyRows(move, 'schedule_slots', SLOTS, [move.queues]));
  return until;
}

/** Copies what belongs to the frozen queues themselves. The target must be in a transaction. */
export async function copyQueues(move: Move, slotsSince: string): Promise<void> {
  const { source, target, queues } = move;
  const special: Record<string, [query: string, ...values: string[]]> = {
    stats: [STATS],
    worker_stats: [WORKER_STATS],
    rate_starts: [RECENT_STARTS],
    schedule_slots: [`${SLOTS} and slot_at >= $2`, slotsSince],
  };
  // Schedules must not appear in the middle of `leasehold_shard.declare_share`.
  await target.value(`pg_advisory_xact_lock(hashtextextended('leasehold.apply_declarations', 0))`);
  await source.transaction(async () => {
    for (const [table, rows] of Object.entries(QUEUE_TABLES)) {
      const [query, ...values] = special[table] ?? [
        `select * from leasehold.${table} where ${rows} order by 1`,
      ];
      await copyRows(move, table, query, [queues, ...values]);
    }
  });
  for (const sequence of SEQUENCES) {
    // Other queues take values meanwhile. The gap keeps setval from setting the sequence back behind these.
    await target.rows(
      `select setval($1::regclass, $2::bigint + 1000000 * (select seqincrement from pg_sequence where seqrelid = $1::regclass))
       where nextval($1::regclass) < $2::bigint`,
      [`leasehold.${sequence}`, await source.value('nextval($1)', [`leasehold.${sequence}`])],
    );
  }
  // If the clock of the target is behind, wait for it. So the times in the history of a job never go backwards.
  await target.value('pg_sleep_until($1)', [await source.value('clock_timestamp()::text')]);
}

/** Brings the charts of a database up to date. */
export async function rollUpStats(database: Session): Promise<void> {
  while (await database.value<boolean>('leasehold.roll_up_stats(10000) = 10000'));
}

const BYTES_PER_CHUNK = 1_000_000;

/**
 * Inserts the rows of a query in the source into a table of the target. The source must be in a transaction. Rows travel
 * as the text that Postgres writes, so numbers, times and JSON stay exact. Memory holds one chunk plus one row.
 */
async function copyRows(
  { source, target }: Move,
  table: string,
  query: string,
  values: unknown[],
): Promise<void> {
  await source.rows(
    `declare chunks no scroll cursor for
     select array_agg(l.line order by l.bytes)::text as chunk
     from (
       select x.line, sum(octet_length(x.line)) over (rows unbounded preceding) as bytes
       from (select r::text as line from (${query}) r offset 0) x
     ) l
     group by l.bytes / ${BYTES_PER_CHUNK} order by l.bytes / ${BYTES_PER_CHUNK}`,
    values,
  );
  let columns: string[] | undefined;
  for (;;) {
    const [row] = await source.rows<{ chunk: string }>('fetch chunks');
    if (row === undefined) break;
    columns ??= await target.value<string[]>(
      `array(select quote_ident(attname) from pg_attribute
       where attrelid = $1::regclass and attnum > 0 and not attisdropped order by attnum)`,
      [`leasehold.${table}`],
    );
    const rows = `unnest($1::leasehold.${table}[])`;
    if (table === 'job_state') {
      // An older copy of another job may still have the dedup key. That job has changed since, and is copied again.
      await target.rows(
        `delete from leasehold.job_state s using ${rows} n where s.queue = n.queue and s.dedup_key = n.dedup_key`,
        [row.chunk],
      );
    }
    await target.rows(
      `insert into leasehold.${table} overriding system value
       select ${columns.map((column) => NEW_VALUES[`${table}.${column}`] ?? column).join(', ')} from ${rows}
       ${table === 'schedule_slots' ? 'on conflict do nothing' : ''}`,
      [row.chunk],
    );
  }
  await source.rows('close chunks');
}

/** Deletes queues from a database in which they do not live. It is idempotent. */
export async function deleteQueues(
  database: Session,
  queues: readonly string[],
  onPage: (jobs: number) => void | Promise<void>,
): Promise<void> {
  const { queue_events: events, ...tables } = QUEUE_TABLES;
  // While these rows exist, the guard makes wake_parents and continue_cancel fail for the other queues too.
  await database.rows(
    'delete from leasehold.parents_to_wake w using leasehold.jobs j where j.id = w.parent_id and j.queue = any ($1)',
    [queues],
  );
  await database.rows(
    'delete from leasehold.jobs_to_cancel c using leasehold.jobs j where j.id = c.job_id and j.queue = any ($1)',
    [queues],
  );
  for (const [table, rows] of Object.entries({ ...tables, claim_watermarks: 'queue = any ($1)' })) {
    await database.rows(`delete from leasehold.${table} where ${rows}`, [queues]);
  }
  if (
    await database.value<boolean>(`exists (select from leasehold.queue_events where ${events})`, [
      queues,
    ])
  ) {
    // No other transaction ever sees the table without its trigger.
    await database.transaction(async () => {
      await database.rows(`set local lock_timeout = '2s'`);
      await database.rows('alter table leasehold.queue_events disable trigger queue_events_stay');
      await database.rows(`delete from leasehold.queue_events where ${events}`, [queues]);
      await database.rows('alter table leasehold.queue_events enable trigger queue_events_stay');
    });
  }
  let count = 0;
  for await (const ids of jobPages(database, queues)) {
    await deleteJobs(database, ids);
    count += ids.length;
    await onPage(count);
  }
  // A roll-up may have counted the last events of these jobs meanwhile. Wait for it, and delete its rows.
  await database.rows(
    `select from leasehold.maintenance where kind = 'cursor' and name = 'stats' for update`,
  );
  await database.rows(`delete from leasehold.stats where ${tables.stats}`, [queues]);
  await database.rows(`delete from leasehold.worker_stats where ${tables.worker_stats}`, [queues]);
}

/** Deletes jobs with all their rows, in one statement. */
async function deleteJobs(database: Session, ids: readonly string[]): Promise<void> {
  const deletes = Object.entries(JOB_TABLES).map(
    ([table, rows]) => `${table} as (delete from leasehold.${table} where ${rows})`,
  );
  await database.rows(`with ${deletes.join(', ')} select`, [ids]);
}
