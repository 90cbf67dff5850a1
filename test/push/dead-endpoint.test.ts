import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import type { HttpDeps } from '../../functions/http/route.ts';
import { callValue } from '../../shared/database/call-sql.ts';
import { dispatch, dueQueues } from '../../shared/dispatch/dispatcher.ts';
import { createWorker, runTask } from '../../shared/dispatch/tasks.ts';
import { enqueueBatch } from '../../shared/jobs/enqueue.ts';
import { REPORT_MARGIN_MS } from '../../shared/lib/limits.ts';
import { webIds } from '../../shared/lib/web-ports.ts';
import type { QueueDocument } from '../../shared/queues/schemas.ts';
import { createPushApp } from './support/push-app.ts';
import type { PushApp } from './support/push-app.ts';

/** The receiver of the queue `hangs` never answers. A short lease keeps each wait short. */
const LEASE_SECONDS = 1;
/**
 * Enough for one wait per claimer on a slow machine. One after the other, the dead jobs alone would take 15 minutes.
 */
const HEALTHY_WITHIN_MS = 5_000;
const HEALTHY_WITHIN_WITH_ONE_CLAIMER_MS = 10_000;
const DEAD_JOBS = 1000;
const HEALTHY_JOBS = 10;
const RESTS_AFTER = 5;

let push: PushApp;
beforeAll(async () => {
  push = await createPushApp();
});
afterAll(() => push.close());

/** The deployed app, with five workers. */
function deployed(): HttpDeps {
  const deps: HttpDeps = push.app.deps({
    platform: {
      maxConcurrency: 5,
      launch: async (tasks) =>
        tasks.forEach((task) => deps.platform.waitUntil(runTask(deps, task))),
    },
  });
  return deps;
}

async function flood(name: string): Promise<{ hangs: string; healthy: string }> {
  const hangs = `hangs ${name}`;
  const healthy = `healthy ${name}`;
  await push.configure(hangs, '/hang', { lease_seconds: LEASE_SECONDS });
  await push.configure(healthy, '/in');
  const jobs = (queue: string, count: number): Parameters<typeof enqueueBatch>[1]['jobs'] =>
    Array.from({ length: count }, (_, at) => ({
      id: webIds.uuidv7(),
      queue,
      type: 'order.paid',
      payload: { at },
    }));
  const { sql } = push.app.database;
  await enqueueBatch(sql, { jobs: jobs(hangs, DEAD_JOBS), actor: 'tests' });
  await enqueueBatch(sql, { jobs: jobs(healthy, HEALTHY_JOBS), actor: 'tests' });
  push.receiver.received.length = 0;
  return { hangs, healthy };
}

const arrivals = (path: string): number[] =>
  push.receiver.received.filter((one) => one.path === path).map(({ at }) => at);

async function liveJobs(queue: string): Promise<number> {
  const { rows } = await push.app.database.pool.query<{ count: number }>(
    'select count(*)::int as count from leasehold.job_state where queue = $1',
    [queue],
  );
  return rows[0]?.count ?? -1;
}

/** How often pushes to the target of the queue were paused. */
async function countPauses(queue: string): Promise<number> {
  const { rows } = await push.app.database.pool.query<{ count: number }>(
    `select count(*)::int as count from leasehold.queue_events where queue = $1 and type = 'push_rested'`,
    [queue],
  );
  return rows[0]?.count ?? -1;
}

describe('a receiver that hangs does not delay the others', () => {
  test('with five claimers and the dispatcher', async () => {
    const { hangs, healthy } = await flood('five');
    const deps = deployed();
    const startedAt = Date.now();
    // The dispatcher never waits for a job, so the healthy queue fills the slots that the other one leaves.
    const pollUntil = (isDone: () => Promise<boolean>) =>
      expect.poll(() => dispatch(deps).then(isDone), { timeout: 20_000 }).toBe(true);
    await pollUntil(async () => (await liveJobs(healthy)) === 0);
    const last = Math.max(...arrivals('/in'));
    expect(arrivals('/in')).toHaveLength(HEALTHY_JOBS);
    expect(last - startedAt).toBeLessThan(HEALTHY_WITHIN_MS);

    // The receiver that hangs got a few requests and is now paused: no launches, no claims, no attempts spent.
    await pollUntil(async () => (await countPauses(hangs)) > 0);
    await push.app.backgroundDone();
    const asked = arrivals('/hang').length;
    expect(asked).toBeGreaterThanOrEqual(RESTS_AFTER);
    expect(asked).toBeLessThanOrEqual(2 * RESTS_AFTER);
    expect(await countPauses(hangs)).toBe(1);
    expect((await dueQueues(deps.sql, { limit: 10, perQueue: 10 })).queues).toEqual([]);
    expect(await push.work(hangs)).toMatchObject({ outcome: 'empty' });
    expect(arrivals('/hang')).toHaveLength(asked);
    expect(await liveJobs(hangs)).toBe(DEAD_JOBS);
    const { rows } = await push.app.database.pool.query<{ attempts: number }>(
      `select count(*)::int as attempts from leasehold.attempts a
       join leasehold.jobs j on j.id = a.job_id where j.queue = $1`,
      [hangs],
    );
    expect(rows[0]?.attempts).toBeLessThanOrEqual(asked);

    // After the pause, one job finds out whether the receiver is back.
    await push.makeDue(hangs);
    const [queue] = (await dueQueues(deps.sql, { limit: 10, perQueue: 10 })).queues;
    expect(queue).toMatchObject({ due: 10, startable: 1 });
    await push.app.database.pool.query('delete from leasehold.job_state');
  });

  test('with one claimer and one job at a time', async () => {
    const { hangs, healthy } = await flood('one');
    const { sql } = deployed();
    const startedAt = Date.now();
    while ((await liveJobs(healthy)) > 0) {
      for (const { queue } of (await dueQueues(sql, { limit: 10, perQueue: 1 })).queues) {
        await push.work(queue);
      }
    }
    // Each round waits once for the receiver that hangs, until it is paused.
    expect(Math.max(...arrivals('/in')) - startedAt).toBeLessThan(
      HEALTHY_WITHIN_WITH_ONE_CLAIMER_MS,
    );
    expect(arrivals('/hang')).toHaveLength(RESTS_AFTER);
    expect(await countPauses(hangs)).toBe(1);
    expect(await liveJobs(hangs)).toBe(DEAD_JOBS);
  });

  test('with many slots, it gets one round of pushes and the shortest pause, and then one job', async () => {
    const { hangs } = await flood('slots');
    const { pool } = push.app.database;
    const now = Date.now();
    let pushes = 0;
    const fetch = async () => ((pushes += 1), new Response(null, { status: 503 }));
    await push.configure(hangs, '/hang', { lease_seconds: 60 });
    // With a clock that stands still, pushes are fast on any machine.
    const deps = push.app.deps({ clock: { now: () => now }, outbound: { fetch } });
    const worker = createWorker(deps, { concurrency: 20 });
    const countPushes = async (): Promise<number> => {
      pushes = 0;
      worker.wake(hangs);
      await worker.idle();
      return pushes;
    };
    expect.soft(await countPushes()).toBeLessThan(20 + RESTS_AFTER);
    const ended = await pool.query(
      'update leasehold.queues set push_resume_at = now() where name = $1 returning push_failures',
      [hangs],
    );
    expect.soft(ended.rows).toEqual([{ push_failures: RESTS_AFTER }]);
    expect(await countPushes()).toBe(1);
    await pool.query('delete from leasehold.job_state');
  });

  test('an answer ends the pause', async () => {
    await push.configure('recovers', '/in', { backoff_base_ms: 0, backoff_cap_ms: 0 });
    await push.enqueue('recovers', '{}', { max_attempts: 20, max_unknown_attempts: 20 });
    await push.receiver.answer({ status: 503 });
    for (let attempt = 1; attempt <= RESTS_AFTER; attempt += 1) await push.work('recovers');
    expect(await push.work('recovers')).toMatchObject({ outcome: 'empty' });
    expect(
      (
        await callValue<'queue_document', QueueDocument | null>(
          push.app.database.sql,
          'queue_document',
          { queue: 'recovers' },
        )
      )?.push_resume_at,
    ).toMatch(/Z$/);
    await push.makeDue('recovers');
    await push.receiver.answer({ status: 429 }); // the receiver answers again
    await push.work('recovers');
    expect(
      await callValue(push.app.database.sql, 'queue_document', { queue: 'recovers' }),
    ).toMatchObject({
      push_resume_at: null,
    });
    // The count started again, so four more failures do not cause a pause.
    await push.receiver.answer({ status: 503 });
    for (let attempt = 1; attempt < RESTS_AFTER; attempt += 1) {
      expect(await push.work('recovers')).toMatchObject({ outcome: 'retrying' });
    }
  });
});

test('no job is claimed that could not be sent before the invocation ends', async () => {
  await push.receiver.answer({ status: 200 });
  await push.configure('late', '/in');
  const id = await push.enqueue('late', '{}');
  for (let i = 0; i < 5; i += 1) {
    expect(await push.work('late', { invocationMs: REPORT_MARGIN_MS })).toMatchObject({
      outcome: 'no_time',
    });
  }
  expect(await push.job(id)).toMatchObject({ state: 'pending', attempt: 0 });
  expect(await push.work('late')).toMatchObject({ outcome: 'succeeded' });
});
