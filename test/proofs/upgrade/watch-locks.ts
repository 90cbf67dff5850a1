import { setTimeout as pause } from 'node:timers/promises';
import type pg from 'pg';
import type { Ledger } from './ledger.ts';

const LOOK_EVERY_MS = 15;

export interface LockWait {
  /** The longest wait of one statement for a table lock, as Postgres reports it. */
  longestMs: number;
  /** Maximum number of statements that waited at the same time. */
  mostWaiting: number;
  /** The lock and the statement of the longest wait. */
  query?: string | undefined;
}

/**
 * Measures until `signal` how long statements wait for table locks, by phase. Statements of the migrator are left
 * out.
 */
export async function watchLocks(
  pool: pg.Pool,
  ledger: Ledger,
  signal: AbortSignal,
): Promise<ReadonlyMap<string, LockWait>> {
  const waits = new Map<string, LockWait>();
  const client = await pool.connect();
  try {
    while (!signal.aborted) {
      const { phase } = ledger;
      const { rows } = await client.query<{
        ms: number;
        waiting: number;
        for_index: boolean;
        query: string;
      }>({
        name: 'look',
        text: `
          select coalesce(extract(epoch from max(clock_timestamp() - l.waitstart)) * 1000, 0)::float8 as ms,
            count(*)::int as waiting, (array_agg(l.mode || ' on ' || l.relation::regclass || ': ' || left(a.query, 60) order by l.waitstart))[1] as query,
            bool_or(pg_blocking_pids(l.pid) && array(select pid from pg_stat_progress_create_index)) as for_index
          from pg_locks l
          join pg_stat_activity a on a.pid = l.pid
          where not l.granted and l.locktype = 'relation' and a.application_name <> 'migrator'
            and a.backend_type = 'client backend'`,
      });
      if (rows[0]?.for_index) ledger.fault(`${phase}: a statement waited for an index to be built`);
      const [{ ms, waiting } = { ms: 0, waiting: 0 }] = rows;
      const so = waits.get(phase) ?? { longestMs: 0, mostWaiting: 0 };
      waits.set(phase, {
        query: ms > so.longestMs ? rows[0]?.query : so.query,
        longestMs: Math.max(so.longestMs, ms),
        mostWaiting: Math.max(so.mostWaiting, waiting),
      });
      await pause(LOOK_EVERY_MS, undefined, { signal }).catch(() => undefined);
    }
    return waits;
  } finally {
    client.release();
  }
}
