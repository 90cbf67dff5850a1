import pg from 'pg';
import { uuidv7 } from 'uuidv7';

import { callRow } from '../../../shared/database/call-sql.ts';
import { enqueueBatch } from '../../../shared/jobs/enqueue.ts';
import { median } from '../../bench/support/stats.ts';
import { tryClaim } from './lease-core.ts';
import type { ClaimedJob } from './lease-core.ts';
import { createMeteredSql } from './metered-sql.ts';
import type { MeteredSql } from './metered-sql.ts';
import { removeDeadEntries } from './old-snapshot.ts';

/** Average costs of one job. They do not depend on the machine or on its other work. */
export interface JobCost {
  /** Number of statements that were sent. */
  readonly roundTrips: number;
  readonly commits: number;
  /** Bytes of write-ahead log, without full-page images, because those depend on the last checkpoint. */
  readonly walBytes: number;
  readonly indexEntries: number;
  readonly pages: number;
}

export const STAGES = [
  'enqueue, one per call',
  'enqueue, 1,000 per call',
  'claim',
  'complete',
] as const;
export type Stage = (typeof STAGES)[number];

const QUEUE = 'what a job costs';
const JOBS = 200;
const BATCH = 1_000;
const WARM_UP = 10;
/** Number of calls between two clean-ups. */
const TIDY_AFTER = 25;
const OWNER = 'worker-a';

/** Measures the stages of a job on its own database session. */
export async function measureJobCosts(
  pool: pg.Pool,
  stages: readonly Stage[] = STAGES,
): Promise<Readonly<Record<Stage, JobCost>>> {
  await pool.query('create extension if not exists pg_walinspect');
  const own = new pg.Pool({
    connectionString: pool.options.connectionString ?? '',
    max: 1,
    // The log must be written before it can be read below.
    options: '-c synchronous_commit=on',
  });
  own.on('error', () => undefined); // the server stopped
  const client = await own.connect();
  try {
    // Keeps the log of this session until it has been read.
    await client.query('select pg_create_physical_replication_slot($1, true, true)', [
      `job_cost_${process.pid}_${Date.now()}`,
    ]);
    const metered = withCleanUp(createMeteredSql(client), pool);
    await runStage('warm-up', metered);
    const costs = {} as Record<Stage, JobCost>;
    for (const stage of stages) costs[stage] = await measure(pool, metered, stage);
    return costs;
  } finally {
    client.release();
    await own.end();
  }
}

/** Removes dead entries now and then, so that claims do not read what earlier calls left. */
function withCleanUp({ sql, calls }: MeteredSql, pool: pg.Pool): MeteredSql {
  return {
    calls,
    sql: {
      query: async (text, values, options) => {
        if (calls.length % TIDY_AFTER === 0) await removeDeadEntries(pool);
        return await sql.query(text, values, options);
      },
    },
  };
}

async function measure(pool: pg.Pool, metered: MeteredSql, stage: Stage): Promise<JobCost> {
  metered.calls.length = 0;
  const from = await walPosition(pool);
  const { jobIds, calls, event } = await runStage(stage, metered);
  const to = await walPosition(pool);
  const { rows } = await pool.query<{ commits: number; bytes: number; entries: number }>(
    `with xids as (
       select distinct (e.xact_id::text::bigint % 4294967296)::text::xid as xid
       from leasehold.job_events e
       where e.job_id = any ($1) and e.type = $2
     )
     select
       (select count(*)::int from xids) as commits,
       sum(w.record_length - w.fpi_length)::int as bytes,
       (count(*) filter (where w.resource_manager = 'Btree' and w.record_type ~ '^(INSERT_LEAF|INSERT_POST|SPLIT)'))::int
         as entries
     from xids
     join pg_get_wal_records_info($3, $4) w on w.xid = xids.xid`,
    [jobIds, event, from, to],
  );
  const [sum] = rows;
  if (sum === undefined) throw new Error('nothing was written');
  const jobs = jobIds.length;
  return {
    roundTrips: calls.length / jobs,
    commits: sum.commits / jobs,
    walBytes: Math.round(sum.bytes / jobs),
    indexEntries: sum.entries / jobs,
    // The median, because a call that has to plan again reads more.
    pages: (median(calls.map(({ pages }) => pages)) * calls.length) / jobs,
  };
}

interface StageRun {
  readonly jobIds: readonly string[];
  readonly calls: MeteredSql['calls'];
  /** The type of event that each transaction of this stage writes. */
  readonly event: string;
}

async function runStage(stage: Stage | 'warm-up', metered: MeteredSql): Promise<StageRun> {
  const { sql, calls } = metered;
  /** Does not count the calls before the stage. */
  const start = (): void => void (calls.length = 0);
  switch (stage) {
    case 'warm-up': {
      await addOneByOne(metered, 3 * WARM_UP);
      await addBatch(metered);
      const leases = await claimAll(metered, 2 * WARM_UP);
      for (const lease of leases) await callRow(sql, 'complete', lease);
      return { jobIds: [], calls, event: '' };
    }
    case 'enqueue, one per call':
      return { jobIds: await addOneByOne(metered, JOBS), calls, event: 'created' };
    case 'enqueue, 1,000 per call':
      return { jobIds: await addBatch(metered), calls, event: 'created' };
    case 'claim': {
      const leases = await claimAll(metered, JOBS);
      return { jobIds: leases.map(({ job_id: jobId }) => jobId), calls, event: 'claimed' };
    }
    case 'complete': {
      const leases = await claimAll(metered, JOBS);
      start();
      for (const lease of leases) await callRow(sql, 'complete', lease);
      return { jobIds: leases.map(({ job_id: jobId }) => jobId), calls, event: 'completed' };
    }
  }
}

type HeldJob = ClaimedJob & { readonly owner: string };

async function addOneByOne({ sql }: MeteredSql, count: number): Promise<string[]> {
  const jobs = newJobs(count);
  for (const job of jobs) await enqueueBatch(sql, { jobs: [job], actor: 'shop' });
  return jobs.map(({ id }) => id);
}

async function addBatch({ sql }: MeteredSql): Promise<string[]> {
  const jobs = newJobs(BATCH);
  await enqueueBatch(sql, { jobs, actor: 'shop' });
  return jobs.map(({ id }) => id);
}

function newJobs(count: number) {
  return Array.from({ length: count }, () => ({
    id: uuidv7(),
    queue: QUEUE,
    type: 'email.send',
    payload: { to: 'someone@example.com', template: 'welcome' },
  }));
}

async function claimAll({ sql }: MeteredSql, count: number): Promise<HeldJob[]> {
  const leases: HeldJob[] = [];
  while (leases.length < count) {
    const taken = await tryClaim(sql, { queue: QUEUE, owner: OWNER, claim_id: uuidv7() });
    if (taken === undefined) throw new Error('the queue ran dry');
    leases.push({ ...taken, owner: OWNER });
  }
  return leases;
}

/** Postgres 15 refuses to read log that is not flushed yet, such as that of other tests. */
async function walPosition(pool: pg.Pool): Promise<string> {
  const { rows } = await pool.query<{ lsn: string }>(
    'select pg_current_wal_flush_lsn()::text as lsn',
  );
  return rows[0]?.lsn ?? '';
}
