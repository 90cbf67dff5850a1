/** An old backlog: a campaign of three hours that has aged for twenty minutes, and that is kept full while a test watches. */
import { uuidv7 } from 'uuidv7';

import { callRow, callValue } from '../../../shared/database/call-sql.ts';
import type { NewJob, Priority } from '../../../shared/jobs/options.ts';
import { advanceClock } from '../clock.ts';
import type { TestDatabase } from '../database.ts';
import { addBatch, claimJobs, newJob } from './lease-core.ts';
import type { ClaimedJob, Lease } from './lease-core.ts';

/** The campaign's one worker starts a job in each turn. */
export const TURN_MS = 5 * 60_000;
/** The turns that one pass over the whole campaign takes. */
export const PASS = 36;

/** What holds the campaign back: the settings of its queue, and the fields of each job. */
export const BOTTLENECKS = {
  'a plain queue': { settings: {}, job: {} },
  "a queue's limits": {
    settings: { concurrency: 2, rate_limit_units: 1, rate_limit_per_ms: TURN_MS - 1000 },
    job: {},
  },
  fairShare: {
    settings: { key_mode: 'fair', key_concurrency: 2, key_after_death: 'continue' },
    job: { ordering_key: 'tenant' },
  },
  'a shared limit': { settings: {}, job: { limits: [{ key_id: 'api:', cost: 1 }] } },
} satisfies Record<string, { settings: object; job: Partial<NewJob> }>;
export type Bottleneck = keyof typeof BOTTLENECKS;

export type Campaign = Awaited<ReturnType<typeof openCampaign>>;
export type Started = ClaimedJob & Lease;

/** @param size how many jobs the campaign has. Default: one per turn of a pass */
export async function openCampaign(
  { pool, sql }: Pick<TestDatabase, 'pool' | 'sql'>,
  bottleneck: Bottleneck,
  priority: Priority = 'normal',
  size = PASS,
) {
  const queue = 'mail';
  const owner = 'worker';
  const { settings, job: fields } = BOTTLENECKS[bottleneck];
  await callValue(sql, 'configure_queue', { queue, settings, actor: 'test' });
  await pool.query(
    `insert into leasehold.limits (id, units, per_ms, burst) values ('api', 1, $1, 1) on conflict do nothing`,
    [TURN_MS - 1000],
  );
  const add = async (job: Partial<NewJob>, count = 1): Promise<string> => {
    const jobs = Array.from({ length: count }, () => newJob({ queue, ...fields, ...job }));
    if (count > 0) await addBatch(sql, jobs);
    return jobs[0]?.id ?? '';
  };
  const fill = (count: number) => add({ priority, payload: 'campaign' }, count);

  /** Does what a worker does before it calls a handler. Returns false if the job has to wait for its limit. */
  const acquire = async ({ job_id, fencing_token }: Started): Promise<boolean> => {
    if (!('limits' in fields)) return true;
    const requests = JSON.stringify([{ job_id, fencing_token, step: '', limits: fields.limits }]);
    const text = `select from leasehold.acquire_limits($1, $2) where outcome = 'acquired'`;
    return (await pool.query(text, [owner, requests])).rowCount === 1;
  };

  /** Lets a turn pass, and starts up to `limit` jobs. The campaign's jobs are completed and replaced, and the others stay leased. */
  const turn = async (limit = 1): Promise<Started[]> => {
    await advanceClock(pool, TURN_MS);
    const started: Started[] = [];
    while (started.length === 0) {
      await pool.query('select leasehold.promote_waiting()');
      const args = { queue, owner, claim_id: uuidv7(), limit, seconds_per_job: 0.001 };
      const claimed = (await claimJobs(sql, args)).map((job) => ({ ...job, owner }));
      if (claimed.length === 0) break;
      for (const job of claimed) if (await acquire(job)) started.push(job);
    }
    const own = started.filter(({ payload }) => payload === 'campaign');
    for (const job of own) await callRow(sql, 'complete', job);
    await fill(own.length);
    return started;
  };

  /** Runs turns until a job that isn't the campaign's starts. Returns it and the number of turns, or `Infinity` after `most`. */
  const waitForJob = async (most = 2 * PASS, before?: () => Promise<unknown>) => {
    for (let turns = 1; turns <= most; turns += 1) {
      await before?.();
      const [job] = await turn();
      if (job && job.payload !== 'campaign') return { job, turns };
    }
    return { job: undefined as never, turns: Infinity };
  };

  await fill(size);
  for (let turns = 0; turns < 4; turns += 1) await turn();
  return { queue, sql, pool, add, turn, waitForJob };
}
