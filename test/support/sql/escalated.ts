import { uuidv7 } from 'uuidv7';
import { expect } from 'vitest';

import { callRow, callValue } from '../../../shared/database/call-sql.ts';
import type { FailureClass } from '../../../shared/jobs/errors.ts';
import type { NewJob } from '../../../shared/jobs/options.ts';
import type { QueueDocument } from '../../../shared/queues/schemas.ts';
import type { QueueSettings } from '../../../shared/queues/settings.ts';
import type { TestDatabase } from '../database.ts';
import { addJob, claimJob, makeDue, tryClaimAsPerson } from './lease-core.ts';
import type { ClaimedJob, Lease } from './lease-core.ts';

/** Creates a queue whose failed jobs need a person. */
export async function createEscalatingQueue(
  db: TestDatabase,
  queue: string,
  settings: QueueSettings = {},
): Promise<QueueDocument> {
  return await callValue(db.sql, 'configure_queue', {
    queue,
    settings: { on_exhausted: 'escalate', ...settings },
    actor: 'test',
  });
}

export async function failOnce(
  db: TestDatabase,
  queue: string,
  jobId: string,
  failureClass: FailureClass = 'transient',
): Promise<string> {
  await makeDue(db.pool, jobId);
  const job = await claimJob(db.sql, queue, 'agent-1');
  expect(job.job_id).toBe(jobId);
  const error = { code: 'no_answer', message: 'The shop did not answer.' };
  return String((await callRow(db.sql, 'fail', { ...job, error, class: failureClass })).outcome);
}

/** Fails the job until it is not retried. Returns the number of failures and the last outcome. */
export async function failUntilOut(
  db: TestDatabase,
  queue: string,
  jobId: string,
  failureClass?: FailureClass,
): Promise<readonly [failures: number, outcome: string]> {
  for (let failures = 1; ; failures += 1) {
    const outcome = await failOnce(db, queue, jobId, failureClass);
    if (outcome !== 'retrying') return [failures, outcome];
  }
}

/** Adds a job that fails permanently and then needs a person. Returns its id. */
export async function addEscalatedJob(
  db: TestDatabase,
  overrides: Partial<NewJob>,
): Promise<string> {
  const jobId = await addJob(db.sql, overrides);
  expect(await failOnce(db, overrides.queue ?? 'emails', jobId, 'permanent')).toBe('escalated');
  return jobId;
}

/** Takes this job as a person. Throws when it is not free. */
export async function holdJob(
  db: TestDatabase,
  jobId: string,
  owner = 'maria',
): Promise<ClaimedJob & Lease> {
  const job = await tryClaimAsPerson(db.sql, { owner, claim_id: uuidv7(), job_id: jobId });
  if (job === undefined) throw new Error('the job was not free');
  return { ...job, owner };
}

/** The events of a job, oldest first. */
export async function eventsOf(
  db: TestDatabase,
  jobId: string,
): Promise<Record<string, unknown>[]> {
  const { rows } = await db.pool.query<Record<string, unknown>>(
    `select type, actor, fencing_token::text as token, details
     from leasehold.job_events where job_id = $1 order by id`,
    [jobId],
  );
  return rows;
}
