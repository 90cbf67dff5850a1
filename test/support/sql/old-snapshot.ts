import type pg from 'pg';
import { fillQueue } from './backlog.ts';
import { breaksInvariant } from '../audit.ts';

/** Switches autovacuum off for all tables, because its own snapshots would keep dead entries. */
export async function withoutAutovacuum(pool: pg.Pool): Promise<void> {
  const { rows } = await pool.query<{ name: string }>(
    `select oid::regclass::text as name from pg_class where relnamespace = 'leasehold'::regnamespace and relkind = 'r'`,
  );
  for (const { name } of rows) {
    await pool.query(`alter table ${name} set (autovacuum_enabled = off)`);
  }
}

/**
 * Removes dead index entries. Claims normally do this themselves, but not while a long query in this database runs. A
 * long transaction anywhere on the server, such as in another test, can also prevent it.
 */
export async function removeDeadEntries(pool: pg.Pool): Promise<void> {
  await pool.query('vacuum leasehold.job_state');
}

export interface OldSnapshot {
  release(): Promise<void>;
}

/** Opens a transaction whose snapshot stays open, like a long query. */
export async function holdSnapshot(pool: pg.Pool): Promise<OldSnapshot> {
  const client = await pool.connect();
  await client.query('begin isolation level repeatable read');
  await client.query('select 1 from leasehold.queues');
  return {
    release: async () => {
      await client.query('commit');
      client.release();
    },
  };
}

/**
 * Adds `live` due jobs behind dead index entries, as many claims and completions leave them. Each of `dead` jobs
 * leaves one entry in its lane, and one for its lease.
 */
export async function leaveDeadEntries(
  pool: pg.Pool,
  queue: string,
  dead: number,
  live: number,
): Promise<void> {
  await fillQueue(pool, queue, dead, '2 minutes');
  await pool.query(
    `update leasehold.job_state
     set lane = 0, owner = 'w', started_at = run_at, lease_seconds = 1, run_deadline_at = 'infinity', run_at = run_at + interval '1 second'
     where queue = $1`,
    [queue],
  );
  breaksInvariant('accepted_is_kept');
  await pool.query('delete from leasehold.job_state where queue = $1', [queue]);
  await fillQueue(pool, queue, live);
}
