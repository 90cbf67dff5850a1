import type pg from 'pg';
import { vi } from 'vitest';

/** Resolves when exactly this many sessions of the pool's database wait for a lock. `count` is asked before each comparison. */
export async function untilBlocked(pool: pg.Pool, count = () => 1): Promise<void> {
  const blocked = `select from pg_stat_activity where datname = current_database() and wait_event_type = 'Lock'`;
  await vi.waitUntil(async () => (await pool.query(blocked)).rowCount === count(), {
    interval: 2,
    timeout: 20_000,
  });
}
