import { afterAll, beforeAll, beforeEach, describe, expect, test } from 'vitest';
import { z } from 'zod';

import { drain } from '../../functions/cron/drain.ts';
import type { AppDeps } from '../../functions/deps.ts';
import { webIds } from '../../functions/web-ports.ts';
import { defineJob } from '../../shared/jobs/define-job.ts';
import { MAX_CONCURRENT_POKES, MAX_DRAIN_POKES } from '../../shared/limits.ts';
import { claim } from '../../shared/queue/leases/claim.ts';
import { configureQueue } from '../../shared/queue/queues/configure-queue.ts';
import { enqueueBatch } from '../../shared/queue/jobs/enqueue-batch.ts';
import { listDeadJobs } from '../../shared/queue/people/list-dead-jobs.ts';
import { readMetrics } from '../../shared/queue/upkeep/metrics.ts';
import type { NewJob } from '../../shared/queue/jobs/new-job.ts';
import { readOverview } from '../../shared/queue/queues/overview.ts';
import { setQueuePaused } from '../../shared/queue/queues/set-queue-paused.ts';
import { createAppHarness } from './support/app-harness.ts';
import type { AppHarness } from './support/app-harness.ts';

const SERVED = Array.from({ length: 40 }, (_, at) => `served-${at}`);

let app: AppHarness;
beforeAll(async () => {
  app = await createAppHarness({
    jobs: SERVED.map((queue) =>
      defineJob({ queue, type: 't', schema: z.unknown(), run: () => undefined }),
    ),
  });
});
afterAll(() => app.close());
beforeEach(async () => {
  await app.database.pool.query('delete from leasehold.job_state');
  app.pokes.length = 0;
});

async function fill(queue: string, count: number): Promise<void> {
  const jobs: NewJob[] = Array.from({ length: count }, () => ({
    id: webIds.uuidv7(),
    queue,
    type: 't',
    payload: null,
  }));
  await enqueueBatch(app.database.sql, { jobs, actor: 'test' });
}

/** An app whose pokes really take one job and run it. */
function pokingDeps(): AppDeps {
  return app.deps({
    poker: {
      send: async ({ queue, depth }) => {
        await app.call('POST', '/v1/work', { body: { queue, depth } });
        return 'taken';
      },
    },
  });
}

describe('S1.16 the drain alone runs every job', () => {
  test('when all other wake-ups are lost', async () => {
    for (const queue of SERVED.slice(0, 5)) await fill(queue, 20);
    let passes = 0;
    for (
      let report = await drain(pokingDeps());
      report.queues > 0;
      report = await drain(pokingDeps())
    ) {
      passes += 1;
      expect(report.pokes).toBeLessThanOrEqual(MAX_DRAIN_POKES);
    }
    const { rows } = await app.database.pool.query<{ left: number }>(
      'select count(*)::int as left from leasehold.job_state',
    );
    expect(rows[0]?.left).toBe(0);
    expect(passes).toBe(Math.ceil(100 / MAX_DRAIN_POKES));
  });

  test('when two drains run at once', async () => {
    await fill('served-0', 10);
    await Promise.all([drain(pokingDeps()), drain(pokingDeps())]);
    const { rows } = await app.database.pool.query<{ left: number }>(
      'select count(*)::int as left from leasehold.job_state',
    );
    expect(rows[0]?.left).toBe(0);
  });
});

test('pokes are limited and shared, so a long queue does not delay the others', async () => {
  await fill('served-0', 100);
  for (const queue of SERVED.slice(1, 4)) await fill(queue, 1);
  const report = await drain(app.deps());
  expect(report).toEqual({
    queues: 4,
    pokes: MAX_DRAIN_POKES,
    failedPokes: 0,
    settled: 0,
    failedSettlements: 0,
  });
  expect(app.pokes.slice(0, 4).map(({ queue }) => queue)).toEqual(SERVED.slice(0, 4));
  expect(app.pokes.filter(({ queue }) => queue === 'served-0')).toHaveLength(MAX_DRAIN_POKES - 3);
});

test('a failed poke does not stop the others, and only a few run at once', async () => {
  for (const queue of SERVED) await fill(queue, 1);
  let inFlight = 0;
  let most = 0;
  const report = await drain(
    app.deps({
      random: { next: () => 0 },
      poker: {
        send: async ({ queue }) => {
          inFlight += 1;
          most = Math.max(most, inFlight);
          await Promise.resolve();
          inFlight -= 1;
          return queue.endsWith('1') ? 'failed' : 'taken';
        },
      },
    }),
  );
  expect(report.pokes + report.failedPokes).toBe(MAX_DRAIN_POKES);
  expect(report.failedPokes).toBeGreaterThan(0);
  expect(most).toBe(MAX_CONCURRENT_POKES);
});

test('a queue without a handler gets no poke, but its expired leases are ended', async () => {
  await fill('elsewhere', 2);
  await claim(app.database.sql, { queue: 'elsewhere', owner: 'gone', claimId: webIds.uuidv7() });
  await app.database.pool.query(
    "update leasehold.job_state set due_at = clock_timestamp() - interval '1 second' where lane = 0",
  );
  expect(await drain(app.deps())).toMatchObject({ queues: 1, pokes: 0, settled: 1 });
  expect(app.pokes).toEqual([]);
  const { rows } = await app.database.pool.query(
    'select 1 from leasehold.job_state where lane = 0',
  );
  expect(rows).toHaveLength(0);
  expect(await drain(app.deps())).toMatchObject({ settled: 0 });
});

test('F.22 leasehold.known_queues: the due jobs of a deleted queue are shown and measured, and the drain makes them dead', async () => {
  const { pool, sql } = app.database;
  await fill('deleted', 3);
  await pool.query("delete from leasehold.queues where name = 'deleted'");
  const [shown] = (await readOverview(sql, { queues: ['deleted'] })).queues;
  expect(shown).toMatchObject({ name: 'deleted', due: { count: 3 }, dead: { count: 0 } });
  const readDeletedQueue = async (): Promise<unknown> =>
    (await readMetrics(sql)).queues.find(({ name }) => name === 'deleted');
  expect(await readDeletedQueue()).toMatchObject({ due: 3, dead: 0 });

  expect(await drain(app.deps())).toMatchObject({ queues: 1, pokes: 0, settled: 3 });
  expect(await readDeletedQueue()).toMatchObject({ due: 0, dead: 3 });
  expect((await listDeadJobs(sql, { queue: 'deleted', limit: 10 })).jobs).toMatchObject(
    Array(3).fill({ dead: { reason: 'queue_deleted' } }),
  );
});

test('F.2 the drain logs jobs that cannot be processed, with their SQLSTATE', async () => {
  await fill('served-0', 2);
  const { rows } = await app.database.pool.query<{ job_id: string }>(
    `update leasehold.job_state set attempt = 2147483647
     where job_id = (select min(job_id::text)::uuid from leasehold.job_state) returning job_id`,
  );
  // Two pokes can meet at the bad job, and both leave without a job. Then the second drain runs the good one.
  await drain(pokingDeps());
  await drain(pokingDeps());
  expect(app.log.lines).toContainEqual({
    level: 'error',
    event: 'job_set_aside',
    fields: { job: rows[0]?.job_id, queue: 'served-0', sql_state: '22003', failures: 1 },
  });
  const left = await app.database.pool.query('select job_id from leasehold.job_state');
  expect(left.rows).toEqual(rows);
});

describe('what the drain does for each kind of queue', () => {
  async function configure(queue: string, settings: Record<string, unknown>): Promise<void> {
    await configureQueue(app.database.sql, { queue, settings, actor: 'test' });
  }

  async function expireLease(queue: string): Promise<void> {
    await claim(app.database.sql, { queue, owner: 'gone', claimId: webIds.uuidv7() });
    await app.database.pool.query(
      `update leasehold.job_state set due_at = clock_timestamp() - interval '1 second'
       where lane = 0 and queue = $1`,
      [queue],
    );
  }

  test('pull: no pokes, even with a handler, but expired leases are ended', async () => {
    await configure('served-20', { delivery: 'pull' });
    await fill('served-20', 2);
    await expireLease('served-20');
    expect(await drain(app.deps())).toMatchObject({ queues: 1, pokes: 0, settled: 1 });
    expect(app.pokes).toEqual([]);
  });

  test('push: pokes, even without a handler', async () => {
    await configure('pushed', { delivery: 'push', target_url: 'https://example.com/hook' });
    await fill('pushed', 2);
    expect(await drain(app.deps())).toMatchObject({ queues: 1, pokes: 2, settled: 0 });
    expect(app.pokes).toEqual([
      { queue: 'pushed', depth: 0, drain: true },
      { queue: 'pushed', depth: 0, drain: true },
    ]);
  });

  test('paused, or waiting after failed pushes: no pokes, and expired leases stay', async () => {
    await fill('served-21', 2);
    await expireLease('served-21');
    await setQueuePaused(app.database.sql, { queue: 'served-21', paused: true, actor: 'test' });
    await configure('resting', { delivery: 'push', target_url: 'https://example.com/hook' });
    await fill('resting', 2);
    await app.database.pool.query(
      "update leasehold.queues set push_resume_at = clock_timestamp() + interval '1 hour' where name = 'resting'",
    );
    expect(await drain(app.deps())).toMatchObject({ queues: 0, pokes: 0, settled: 0 });
    await setQueuePaused(app.database.sql, { queue: 'served-21', paused: false, actor: 'test' });
    expect(await drain(app.deps())).toMatchObject({ queues: 1, pokes: 2 });
  });
});

describe('S1.15 a very long queue leaves the others their share', () => {
  /** Adds only the rows that the drain reads. No job is taken here. */
  async function flood(queue: string, jobs: number): Promise<void> {
    await app.database.pool.query(
      `insert into leasehold.job_state (job_id, due_at, max_attempts, lane, home_lane, queue)
       select gen_random_uuid(), clock_timestamp() - interval '1 hour', 5, 3, 3, $1 from generate_series(1, $2)`,
      [queue, jobs],
    );
  }

  test('over many drains, the shares follow the weights within 10 %', async () => {
    const weights: readonly (readonly [queue: string, weight: number])[] = [
      ['served-1', 1],
      ['served-2', 2],
      ['served-3', 1],
      ['served-4', 5],
    ];
    for (const [queue, weight] of weights) {
      await configureQueue(app.database.sql, { queue, settings: { weight }, actor: 'test' });
    }
    await flood('served-1', 100_000);
    for (const [queue] of weights.slice(1)) await flood(queue, 100);
    const drains = 60;
    for (let at = 0; at < drains; at += 1) await drain(app.deps());
    const total = weights.reduce((sum, [, weight]) => sum + weight, 0);
    for (const [queue, weight] of weights) {
      const got = app.pokes.filter((poke) => poke.queue === queue).length;
      const share = (drains * MAX_DRAIN_POKES * weight) / total;
      expect(got / share).toBeGreaterThan(0.9);
      expect(got / share).toBeLessThan(1.1);
    }
  });

  test('the next drain sends a poke for a new job in a quiet queue', async () => {
    await flood('served-5', 5000);
    for (let at = 0; at < 10; at += 1) {
      app.pokes.length = 0;
      await app.database.pool.query("delete from leasehold.job_state where queue = 'served-6'");
      await fill('served-6', 3);
      await drain(app.deps());
      expect(app.pokes.filter(({ queue }) => queue === 'served-6')).toHaveLength(3);
    }
  });
});
