import { uuidv7 } from 'uuidv7';
import { describe, expect, test, vi } from 'vitest';
import { z } from 'zod';

import { callValue } from '../../../../shared/database/call-sql.ts';
import { runWork } from '../../../../shared/dispatch/work.ts';
import { defineJob } from '../../../../shared/handlers/define-job.ts';
import { createRegistry } from '../../../../shared/handlers/registry.ts';
import { useApp } from '../../../support/app.ts';
import { resumeClock } from '../../../support/clock.ts';
import { addJob, tryClaim } from '../../../support/sql/lease-core.ts';

// The worker's timer races against the lease, so both run in real time once the handler has started. Until then the database's
// clock is paused, because a busy machine could otherwise use up the lease during the claim.
const app = await useApp();
const { database: db, http } = app;

const LEASE_SECONDS = 3;

describe('crash test (e): heartbeats are lost while a job runs', () => {
  test('S1.5 the worker stops before another worker can start the job, so the job never runs twice at once', async () => {
    const queue = 'double-run';
    await callValue(db.sql, 'configure_queue', {
      queue,
      settings: { lease_seconds: LEASE_SECONDS },
      actor: 'test',
    });
    const jobId = await addJob(db.sql, { queue, type: 'long' });

    // What happened, in order.
    const order: string[] = [];
    const started = Promise.withResolvers<void>();
    const handler = defineJob({
      queue,
      type: 'long',
      schema: z.unknown(),
      run: async (_job, context) => {
        order.push('a starts');
        // From now on, no heartbeat and no report reaches the database. Losing them sooner could keep the handler from starting,
        // because after a slow claim the worker first confirms its lease with a heartbeat.
        http.endpoint.faults.next(
          { kind: 'drop_before' },
          { match: /leasehold\.(heartbeat|complete|fail)\(/, times: 1000 },
        );
        started.resolve();
        await new Promise<void>((resolve) => {
          context.signal.addEventListener('abort', () => {
            order.push('a stops');
            resolve();
          });
        });
      },
    });

    const deps = app.deps({ handlers: createRegistry([handler]), invocationMs: 60_000 });
    const a = runWork(deps, { queue, owner: 'a' });
    await Promise.race([started.promise, a]);
    expect(order).toEqual(['a starts']);
    await resumeClock(db.pool);

    // Worker B asks again and again, and gets the job as soon as the database allows it.
    const { attempt } = await vi.waitUntil(
      () => tryClaim(db.sql, { queue, owner: 'b', claim_id: uuidv7() }),
      { interval: 10, timeout: 50_000 },
    );
    order.push('b starts');
    expect((await a)[0]?.outcome).toMatch(/unknown|lease_lost/);
    http.endpoint.faults.clear();

    expect(attempt).toBe(2);
    expect(order).toEqual(['a starts', 'a stops', 'b starts']);
    expect(await callValue(db.sql, 'get_job', { job_id: jobId })).toMatchObject({
      state: 'running',
      lease: { owner: 'b' },
      attempts: [{ owner: 'a', outcome: 'lease_expired' }],
    });
  }, 60_000);
});
