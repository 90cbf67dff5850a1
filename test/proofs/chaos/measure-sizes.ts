import { readFileSync } from 'node:fs';
import type pg from 'pg';
import { median } from '../../bench/support/stats.ts';

/** One measurement of disk and memory use, in MiB. */
export interface Sizes {
  readonly minute: number;
  readonly database: number;
  /** Each table with its indexes, by name. */
  readonly tables: Readonly<Record<string, number>>;
  /** Dead rows in all tables, from the statistics of Postgres. */
  readonly deadRows: number;
  /** Memory of the Worker that is never killed. */
  readonly worker: number;
  /** Its heap after the last full garbage collection. */
  readonly liveHeap: number;
  /** All Postgres processes, without shared memory. */
  readonly postgres: number;
}

export async function measureSizes(
  pool: pg.Pool,
  at: {
    readonly minute: number;
    readonly workerPid: number | undefined;
    readonly liveHeap: number;
    readonly postgresPids: readonly number[];
  },
): Promise<Sizes> {
  const { rows } = await pool.query<{ bytes: number; tables: Sizes['tables']; dead: number }>(
    `select pg_database_size(current_database())::float8 as bytes,
       (select jsonb_object_agg(relname, round(pg_total_relation_size(relid) / 2.0 ^ 20, 1)) from pg_stat_user_tables) as tables,
       (select coalesce(sum(n_dead_tup), 0)::float8 from pg_stat_user_tables where schemaname = 'leasehold') as dead`,
  );
  return {
    minute: at.minute,
    database: mebi(rows[0]?.bytes ?? 0),
    tables: rows[0]?.tables ?? {},
    deadRows: rows[0]?.dead ?? 0,
    worker: at.workerPid === undefined ? 0 : memoryOf(at.workerPid),
    liveHeap: at.liveHeap,
    postgres: at.postgresPids.reduce((sum, pid) => sum + memoryOf(pid), 0),
  };
}

/**
 * Whether the median of the last third exceeds that of the middle third by at most the share `allowed`. A leak would
 * keep growing.
 */
export function isFlat(values: readonly number[], allowed: number): boolean {
  const third = Math.floor(values.length / 3);
  if (third === 0) return true;
  return median(values.slice(-third)) <= median(values.slice(third, -third)) * (1 + allowed);
}

function mebi(bytes: number): number {
  return Math.round((bytes / 2 ** 20) * 10) / 10;
}

/** Memory of a process without files and shared buffers. 0 if the system does not report it. */
function memoryOf(pid: number): number {
  try {
    const status = readFileSync(`/proc/${pid}/status`, 'utf8');
    return mebi(Number(/^RssAnon:\s+(\d+) kB/m.exec(status)?.[1] ?? 0) * 1024);
  } catch {
    return 0;
  }
}
