import type pg from 'pg';
import { openBackendTime } from '../job-cost/backend-time.ts';
import { walPosition, type Cost } from '../job-cost/meter.ts';

export interface FullCost extends Cost {
  readonly diskBytes: number;
}

export type Meter = (jobs: number, run: () => Promise<unknown>) => Promise<FullCost>;

/** Gives a function that measures what `run` costs per job on `client`. */
export async function openMeter(pool: pg.Pool, client: pg.Client): Promise<Meter> {
  const usedMicros = await openBackendTime(client);
  await client.query('set synchronous_commit = off');
  const read = () => Promise.all([usedMicros(), walPosition(pool), diskBytes(pool)]);
  return async (jobs, run) => {
    const before = await read();
    await run();
    const after = await read();
    const perJob = (at: 0 | 1 | 2): number => (after[at] - before[at]) / jobs;
    return { micros: perJob(0), walBytes: perJob(1), diskBytes: perJob(2) };
  };
}

/** Tables with their indexes. A finished job keeps nothing in `job_state`. */
async function diskBytes(pool: pg.Pool): Promise<number> {
  const { rows } = await pool.query<{ bytes: number }>(
    `select sum(pg_total_relation_size(c.oid))::float8 as bytes from pg_catalog.pg_class c
     where c.relnamespace = 'leasehold'::regnamespace and c.relkind = 'r' and c.relname <> 'job_state'`,
  );
  return rows[0]?.bytes ?? 0;
}
