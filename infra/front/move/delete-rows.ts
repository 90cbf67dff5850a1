import { jobPages } from './move.ts';
import type { Session } from './session.ts';
import { JOB_TABLES, QUEUE_TABLES } from './tables.ts';

/** Deletes queues from a database in which they do not live. It can be repeated. */
export async function deleteQueues(
  database: Session,
  queues: readonly string[],
  onPage: (jobs: number) => void | Promise<void>,
): Promise<void> {
  const { queue_events: events, ...tables } = QUEUE_TABLES;
  // While these rows exist, the guard makes wake_parents fail for the other queues too.
  await database.rows(
    'delete from leasehold.parents_to_wake w using leasehold.jobs j where j.id = w.parent_id and j.queue = any ($1)',
    [queues],
  );
  for (const [table, rows] of Object.entries({ ...tables, claim_floors: 'queue = any ($1)' })) {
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
  await database.rows('select from leasehold.stats_cursor for update');
  await database.rows(`delete from leasehold.stats where ${tables.stats}`, [queues]);
}

/** Deletes jobs with all their rows, in one statement. */
export async function deleteJobs(database: Session, ids: readonly string[]): Promise<void> {
  const deletes = Object.entries(JOB_TABLES).map(
    ([table, rows]) => `${table} as (delete from leasehold.${table} where ${rows})`,
  );
  await database.rows(`with ${deletes.join(', ')} select`, [ids]);
}
