/**
 * What Lambda does to a process: it freezes the process after each response, wakes it for the next event, and kills it
 * at its time limit.
 */
import { afterEach, beforeEach, describe, expect, test } from 'vitest';

import { callValue } from '../../shared/database/call-sql.ts';
import type { Job } from '../../shared/jobs/schemas.ts';
import { CALLS_EFFECTS, startEffects } from '../support/effects.ts';
import type { Effects } from '../support/effects.ts';
import { createLambdaStack } from './support/stack.ts';
import type { LambdaStack } from './support/stack.ts';

const REPORT = { queue: 'reports', type: 'report.csv', payload: { rows: [{ a: 1 }] } };
const LEASE_SECONDS = 5;

let stack: LambdaStack;
let effects: Effects;
beforeEach(async () => {
  stack = await createLambdaStack({ env: CALLS_EFFECTS });
  effects = await startEffects();
});
afterEach(async () => {
  await stack.close();
  await effects.close();
});

function outcomes(job: Job): string[] {
  return job.attempts.map(({ outcome }) => outcome);
}

describe('C.1 a container is frozen after its response', () => {
  test('the poke for a new job is sent before that', async () => {
    await stack.enqueue(REPORT);
    expect(stack.cloud.invocations).toHaveLength(1);
    await stack.cloud.settled();
  });

  test('fifty requests are all answered, one by one and together, with freezes in between', async () => {
    const statuses: number[] = [];
    const read = async (): Promise<void> => {
      const response = await stack.request('/v1/jobs?limit=1');
      statuses.push(response.status);
    };
    await read();
    // The database closes the idle connection while the function is frozen.
    await stack.database.pool.query(
      `select pg_terminate_backend(pid) from pg_stat_activity
       where datname = current_database() and pid <> pg_backend_pid()`,
    );
    for (let sent = 1; sent < 25; sent += 1) await read();
    await Promise.all(Array.from({ length: 25 }, read));
    expect(statuses).toEqual(Array.from({ length: 50 }, () => 200));
    expect(stack.api.started).toBeLessThanOrEqual(4);
  });
});

describe('S3.3 a function is killed at its time limit', () => {
  test('during a job: no retry of Lambda fails, and attempt 2 finishes the job when the lease has ended', async () => {
    await callValue(stack.database.sql, 'configure_queue', {
      queue: 'http',
      settings: { max_run_seconds: LEASE_SECONDS, backoff_base_ms: 1 },
      actor: 'test',
    });
    effects.holdAnswers();
    const called = effects.nextCall();
    const id = await stack.enqueue({
      queue: 'http',
      type: 'http.request',
      payload: { url: effects.url },
    });
    await called;
    await stack.worker.kill();
    effects.answerAgain();
    // Lambda repeats the poke. The lease of the dead function still holds the job, so the new one finds nothing.
    await stack.cloud.settled();
    expect(stack.cloud.deadLetters).toEqual([]);

    // The worker had asked Scheduler for a wake-up before it claimed. The test doesn't wait for its time.
    stack.cloud.runNextSchedule();
    await stack.cloud.settled();
    expect(outcomes(await stack.job(id))).toEqual(['lease_expired', 'succeeded']);
    expect(effects.keys).toEqual([id, id]);
  }, 60_000);

  test('a lease never lasts longer than the invocation could run', async () => {
    const called = effects.nextCall();
    effects.holdAnswers();
    const id = await stack.enqueue({
      queue: 'http',
      type: 'http.request',
      payload: { url: effects.url },
    });
    await called;
    const { rows } = await stack.database.pool.query<{ seconds: number }>(
      `select extract(epoch from run_at - clock_timestamp())::float as seconds
       from leasehold.job_state where job_id = $1`,
      [id],
    );
    expect(rows[0]?.seconds).toBeGreaterThan(0);
    expect(rows[0]?.seconds).toBeLessThanOrEqual(60);
    effects.answerAgain();
    await stack.cloud.settled();
  });
});
