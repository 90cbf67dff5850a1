/**
 * Wake-ups are only hints. They may get lost or arrive twice, and the timer may lose its storage. Still, all jobs
 * finish, and no job is leased twice at the same time.
 */
import { describe, expect, test } from 'vitest';
import { z } from 'zod';

import { callValue } from '../../../shared/database/call-sql.ts';
import { tick } from '../../../shared/dispatch/dispatcher.ts';
import { defineJob } from '../../../shared/handlers/define-job.ts';
import { TransientError } from '../../../shared/jobs/errors.ts';
import { useDatabase } from '../../support/fixture.ts';
import { createFunctionHost } from './support/function-host.ts';
import type { FunctionHost, FunctionHostOptions } from './support/function-host.ts';

const MINUTE_MS = 60_000;
const QUEUE = 'mine';
const JOBS = 18;

const db = await useDatabase({ clock: 'shared' });
let host: FunctionHost;

/** Every third job fails once, and is due again within a minute. */
async function start(options: Partial<FunctionHostOptions> = {}): Promise<void> {
  const job = defineJob({
    queue: QUEUE,
    type: 't',
    schema: z.number(),
    run: (job) => {
      if (job.payload % 3 === 0 && job.attempt === 1)
        throw new TransientError('Again.', { code: 'once' });
    },
  });
  host = createFunctionHost(db, { jobs: [job], ...options });
  await callValue(db.sql, 'configure_queue', {
    queue: QUEUE,
    settings: { backoff_initial_ms: MINUTE_MS, backoff_max_ms: MINUTE_MS },
    actor: 'test',
  });
}

/** Adds jobs: a third due now, a third delayed, and a third that will be retried. */
async function enqueueAll(): Promise<void> {
  const jobs = Array.from({ length: JOBS }, (_, payload) => ({
    queue: QUEUE,
    type: 't',
    payload,
    delay_seconds: payload % 2 === 0 ? 0 : 3 * payload,
  }));
  const answer = await host.call('POST', '/v1/jobs/batch', { body: { jobs } });
  expect(answer.status).toBe(201);
}

async function finished(): Promise<number> {
  const { rows } = await db.pool.query<{ done: number }>(
    "select count(*)::int as done from leasehold.finished_jobs where state = 'succeeded'",
  );
  return rows[0]?.done ?? 0;
}

// The audit after each test checks the leases.
describe('S1.16 all jobs finish, and no job has two leases at the same time', () => {
  test('in a normal deployment without a cron', async () => {
    await start({ sweepMs: null });
    await enqueueAll();
    await host.pass(10 * MINUTE_MS, { cron: false });
    expect(await finished()).toBe(JOBS);
  });

  test('when all wake-ups and pokes of requests are lost, because the sweeps start the jobs', async () => {
    await start({ wakes: 'lost', pokes: 'lost' });
    await enqueueAll();
    await host.app.backgroundDone();
    expect(await finished()).toBe(0);
    await host.pass(4 * 60 * MINUTE_MS);
    expect(await finished()).toBe(JOBS);
  });

  test('when every wake-up and every poke arrives twice', async () => {
    await start({ sweepMs: null, wakes: 'doubled', pokes: 'doubled' });
    await enqueueAll();
    await host.pass(10 * MINUTE_MS, { cron: false });
    expect(await finished()).toBe(JOBS);
  });

  test('when the storage of the wake-up timer is deleted again and again', async () => {
    await start({ sweepMs: null });
    await enqueueAll();
    for (let wiped = 0; wiped < 10; wiped += 1) {
      host.wipe();
      await host.pass(MINUTE_MS);
    }
    expect(await finished()).toBe(JOBS);
  });

  test('without a wake-up timer, because each cron run dispatches', async () => {
    await start({ wakes: 'lost', sweepMs: null });
    await enqueueAll();
    for (let minute = 0; minute < 10; minute += 1) {
      await host.pass(MINUTE_MS, { cron: false });
      await tick(host.deps);
      await host.app.backgroundDone();
    }
    expect(await finished()).toBe(JOBS);
  });
});
