import type pg from 'pg';
import { uuidv7 } from 'uuidv7';
import type { BenchDatabase } from '../support/bench-database.ts';
import { QUEUE } from '../support/systems/leasehold-calls.ts';
import { openBackendTime } from './backend-time.ts';

/** Due jobs that are left after each round, so that claims read full index pages. */
const BACKLOG = 1000;
/** A vacuum invalidates plans, and Postgres plans a statement up to six times before it keeps the plan. */
const WARM_UP_CLAIMS = 8;
const JOBS_PER_ENQUEUE = 1000;

/** Cost per job. */
export interface Cost {
  readonly micros: number;
  readonly walBytes: number;
}

export interface Round {
  readonly claims: number;
  readonly jobsPerClaim: number;
  run(claims: number): Promise<unknown>;
}

/** Gives a function that measures one round on `client`. Other connections add the jobs and vacuum. */
export async function openMeter(
  { pool }: BenchDatabase,
  client: pg.Client,
): Promise<(round: Round) => Promise<Cost>> {
  const usedMicros = await openBackendTime(client);
  await client.query('set synchronous_commit = off');
  await addJobs(pool, BACKLOG);
  return async ({ claims, jobsPerClaim, run }) => {
    await addJobs(pool, (WARM_UP_CLAIMS + claims) * jobsPerClaim);
    await pool.query('vacuum (analyze) leasehold.job_state');
    await run(WARM_UP_CLAIMS);
    const walBefore = await walPosition(pool);
    const microsBefore = await usedMicros();
    await run(claims);
    const micros = (await usedMicros()) - microsBefore;
    const walBytes = (await walPosition(pool)) - walBefore;
    const { rowCount } = await pool.query('select from leasehold.job_state');
    if (rowCount !== BACKLOG)
      throw new Error(`A round left ${rowCount} jobs instead of ${BACKLOG}.`);
    const jobs = claims * jobsPerClaim;
    return { micros: micros / jobs, walBytes: walBytes / jobs };
  };
}

async function addJobs(pool: pg.Pool, count: number): Promise<void> {
  for (let left = count; left > 0; left -= JOBS_PER_ENQUEUE) {
    const jobs = Array.from({ length: Math.min(left, JOBS_PER_ENQUEUE) }, () => ({
      id: uuidv7(),
      queue: QUEUE,
      type: 'bench',
      payload: {},
    }));
    await pool.query(`select count(*) from leasehold.enqueue_batch($1::jsonb, 'bench')`, [
      JSON.stringify(jobs),
    ]);
  }
}

export async function walPosition(pool: pg.Pool | pg.Client): Promise<number> {
  const { rows } = await pool.query<{ bytes: number }>(
    `select (pg_current_wal_insert_lsn() - '0/0')::float8 as bytes`,
  );
  return rows[0]?.bytes ?? Number.NaN;
}
