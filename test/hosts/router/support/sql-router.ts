import { afterAll, afterEach, beforeAll } from 'vitest';

import { addJob, claimJob } from '../../../support/sql/lease-core.ts';
import type { TestDatabase } from '../../../support/database.ts';
import type { Cluster } from './cluster.ts';
import { startWithTwoQueues } from './two-queues.ts';

export type Row = Record<string, unknown>;

/** Starts a cluster for the tests of one suite. It has the queues `in-home` and `in-second`. */
export function useCluster(): Cluster {
  const cluster = {} as Cluster;
  beforeAll(async () => void Object.assign(cluster, await startWithTwoQueues(15)));
  afterEach(() => cluster.startAll());
  afterAll(() => cluster.close());
  return cluster;
}

/** Calls a routine, without the retries of the driver. Objects and lists go as JSON. */
export async function call<Answer = Row>(
  { pool }: Pick<TestDatabase, 'pool'>,
  routine: string,
  ...given: unknown[]
): Promise<Answer[]> {
  const { rows } = await pool.query<{ answer: Answer }>(
    `select to_jsonb(r) as answer from leasehold.${routine}(${given.map((_, at) => `$${at + 1}`).join(', ')}) r`,
    given.map((value) => (Array.isArray(value) ? JSON.stringify(value) : value)),
  );
  return rows.map(({ answer }) => answer);
}

/** Adds a job to a queue that has no due job, and makes it dead or hands it to a person. */
export async function stoppedJob(
  router: TestDatabase,
  queue: string,
  how: 'dead' | 'escalated',
): Promise<string> {
  await addJob(router.sql, { queue });
  const { job_id: jobId, owner, fencing_token: fencingToken } = await claimJob(router.sql, queue);
  await (how === 'dead'
    ? call(
        router,
        'fail',
        jobId,
        owner,
        fencingToken,
        { code: 'broken', message: 'No.' },
        'permanent',
      )
    : call(router, 'escalate', jobId, owner, fencingToken, 'What now?'));
  return jobId;
}
