/**
 * The process of the function is killed with SIGKILL at critical moments, and another process continues. Uses real
 * workerd, the deployed bundle and real Postgres. A lease lasts as long as the longest run that the queue allows.
 */
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest';

import { callValue } from '../../shared/database/call-sql.ts';
import type { Job } from '../../shared/jobs/schemas.ts';
import { createDeployment } from '../support/deployment.ts';
import type { DeployedWorker, Deployment } from '../support/deployment.ts';
import { CALLS_EFFECTS, startEffects } from '../support/effects.ts';
import type { Effects } from '../support/effects.ts';

const QUEUE = 'http';
const LEASE_SECONDS = 5;
/** Longer than any test. The statement waits until the process that sent it is dead. */
const HELD_MS = 60_000;

let deployment: Deployment;
let effects: Effects;

beforeAll(async () => {
  deployment = await createDeployment();
  effects = await startEffects();
  await callValue(deployment.database.sql, 'configure_queue', {
    queue: QUEUE,
    settings: { max_run_seconds: LEASE_SECONDS },
    actor: 'test',
  });
});

afterEach(() => {
  deployment.endpoint.faults.clear();
  effects.answerAgain();
});

afterAll(async () => {
  await deployment.close();
  await effects.close();
});

describe('S3.3 workerd is killed with SIGKILL', () => {
  test('S3.3 during a job: the job stays taken until its lease ends, and attempt 2 finishes it', async () => {
    effects.holdAnswers();
    const called = effects.nextCall();
    const { id, worker } = await enqueueOn(await deployment.start(CALLS_EFFECTS));
    await called;
    await worker.kill();

    effects.answerAgain();
    const other = await deployment.start(CALLS_EFFECTS);
    expect(await other.poke(QUEUE)).toMatchObject({ outcome: 'empty' });
    expect(await other.job(id)).toMatchObject({ state: 'running', attempt: 1 });

    await leaseEnd(id);
    expect(await other.poke(QUEUE)).toMatchObject({ outcome: 'succeeded', attempt: 2 });
    expect(outcomes(await other.job(id))).toEqual(['lease_expired', 'succeeded']);
    expect(keysOf(id)).toEqual([id, id]);
  });

  test('S3.3 after the claim is committed: attempt 2 finishes the job, which had no effect before', async () => {
    const { faults } = deployment.endpoint;
    faults.next({ kind: 'drop_after_commit' }, { match: /leasehold\.claim/ });
    const repeat = faults.next({ kind: 'delay', ms: HELD_MS }, { match: /leasehold\.claim/ });
    const { id, worker } = await enqueueOn(await deployment.start(CALLS_EFFECTS));
    await repeat.fired;
    await worker.kill();

    const other = await deployment.start(CALLS_EFFECTS);
    expect(await other.job(id)).toMatchObject({ state: 'running', attempt: 1 });
    expect(keysOf(id)).toEqual([]);
    await finishAfterLease(other, id);
    expect(keysOf(id)).toEqual([id]);
  });

  test('S3.3 after the effect and before the report: the effect is repeated with the same idempotency key', async () => {
    const complete = deployment.endpoint.faults.next(
      { kind: 'delay', ms: HELD_MS },
      { match: /leasehold\.complete/ },
    );
    const { id, worker } = await enqueueOn(await deployment.start(CALLS_EFFECTS));
    await complete.fired;
    await worker.kill();

    const other = await deployment.start(CALLS_EFFECTS);
    expect(await other.job(id)).toMatchObject({ state: 'running', attempt: 1 });
    await finishAfterLease(other, id);
    expect(keysOf(id)).toEqual([id, id]);
  });

  test('S3.3 during a report that is still committed: the job is done in attempt 1 and does not run again', async () => {
    const { faults } = deployment.endpoint;
    faults.next({ kind: 'drop_after_commit' }, { match: /leasehold\.complete/ });
    const repeat = faults.next({ kind: 'delay', ms: HELD_MS }, { match: /leasehold\.complete/ });
    const { id, worker } = await enqueueOn(await deployment.start(CALLS_EFFECTS));
    await repeat.fired;
    await worker.kill();

    const other = await deployment.start(CALLS_EFFECTS);
    const job = await other.job(id);
    expect(job).toMatchObject({ state: 'succeeded', attempt: 1 });
    expect(outcomes(job)).toEqual(['succeeded']);
    expect(await other.poke(QUEUE)).toMatchObject({ outcome: 'empty' });
    expect(keysOf(id)).toEqual([id]);
  });

  test('S3.3 while the statement of the report runs: the job is done exactly once', async () => {
    const blocker = await deployment.database.pool.connect();
    try {
      effects.holdAnswers();
      const called = effects.nextCall();
      const { id, worker } = await enqueueOn(await deployment.start(CALLS_EFFECTS));
      await called;
      await blocker.query('begin');
      await blocker.query('select from leasehold.job_state where job_id = $1 for update', [id]);
      effects.answerAgain();
      await statementWaits('leasehold.complete');
      await worker.kill();
      await blocker.query('rollback');

      const other = await deployment.start(CALLS_EFFECTS);
      await leaseEnd(id);
      await other.poke(QUEUE);
      const job = await other.job(id);
      expect(job.state).toBe('succeeded');
      expect(outcomes(job).filter((outcome) => outcome === 'succeeded')).toHaveLength(1);
    } finally {
      blocker.release();
    }
  });
});

/** The poke after the insert starts the job at once. */
async function enqueueOn(
  worker: DeployedWorker,
): Promise<{ readonly id: string; readonly worker: DeployedWorker }> {
  const payload = { url: effects.url, body: { order: 7 } };
  return { id: await worker.enqueue({ queue: QUEUE, type: 'http.request', payload }), worker };
}

async function finishAfterLease(worker: DeployedWorker, id: string): Promise<void> {
  await leaseEnd(id);
  expect(await worker.poke(QUEUE)).toMatchObject({ outcome: 'succeeded', attempt: 2 });
  expect(outcomes(await worker.job(id))).toEqual(['lease_expired', 'succeeded']);
}

/** Waits until the lease has ended by the clock of the database, without changing any rows. */
async function leaseEnd(id: string): Promise<void> {
  await deployment.database.pool.query(
    `select pg_sleep(extract(epoch from run_at - clock_timestamp()) + 0.01)
     from leasehold.job_state where job_id = $1`,
    [id],
  );
}

/** Waits until Postgres reports that a statement with this text waits for a lock. */
async function statementWaits(text: string): Promise<void> {
  await expect
    .poll(
      async () => {
        const { rowCount } = await deployment.database.pool.query(
          `select from pg_stat_activity
           where datname = current_database() and wait_event_type = 'Lock' and query like $1`,
          [`%${text}(%`],
        );
        return rowCount;
      },
      { timeout: 10_000, interval: 10 },
    )
    .toBe(1);
}

function outcomes(job: Job): string[] {
  return job.attempts.map(({ outcome }) => outcome);
}

function keysOf(id: string): string[] {
  return effects.keys.filter((key) => key === id);
}
