/** Counts the queries of an idle deployment at its own database endpoint. */
import { describe, expect, test } from 'vitest';
import { z } from 'zod';

import { defineJob } from '../../../shared/handlers/define-job.ts';
import { useDatabase } from '../../support/fixture.ts';
import { createFunctionHost } from './support/function-host.ts';
import type { FunctionHost, FunctionHostOptions } from './support/function-host.ts';

const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;
const QUEUE = 'mine';
/** A tick runs six queries: the poll, broken jobs, charts, retention, problems and last tick. */
const STATEMENTS_A_TICK = 6;

const db = await useDatabase({ clock: 'shared' });
let host: FunctionHost;

/** Jobs that ran, with their delay in seconds. */
let payloads: unknown[];

async function start(options: Partial<FunctionHostOptions> = {}): Promise<void> {
  payloads = [];
  const job = defineJob({
    queue: QUEUE,
    type: 't',
    schema: z.unknown(),
    run: (job) => void payloads.push(job.payload),
  });
  host = createFunctionHost(db, { jobs: [job], ...options });
  // A new deployment checks the database once, and its isolate checks the schema.
  await host.check();
  await host.settle();
  await host.pass(MINUTE_MS);
}

async function enqueue(payload: unknown, fields: Record<string, unknown> = {}): Promise<string> {
  const answer = await host.call('POST', '/v1/jobs', {
    body: { queue: QUEUE, type: 't', payload, ...fields },
  });
  expect(answer.status).toBe(201);
  return String(answer.body['id']);
}

describe('an idle deployment does not query the database', () => {
  test('for an hour, with the sweep off and delayed jobs waiting', { tags: 'slow' }, async () => {
    await start({ sweepMs: null });
    await enqueue('later', { delay_seconds: 7200 });
    await enqueue('much later', { delay_seconds: 864_000 });
    await host.settle();
    expect(await host.requests(() => host.pass(HOUR_MS))).toBe(0);
    expect(await host.requests(() => host.pass(HOUR_MS))).toBeGreaterThan(0);
    expect(payloads).toEqual(['later']);
  });

  test('except for the hourly sweep, when it is on', async () => {
    // A little more than an hour, so that the sweep does not race the hourly retention.
    await start({ sweepMs: HOUR_MS + 30_000 });
    await enqueue('much later', { delay_seconds: 864_000 });
    await host.settle();
    const ticks = host.counts.ticks;
    expect(await host.requests(() => host.pass(58 * MINUTE_MS))).toBe(0);
    const swept = await host.requests(() => host.pass(2 * MINUTE_MS));
    // The hourly retention is due too: one statement for jobs, and one for events.
    expect(swept).toBe(STATEMENTS_A_TICK + 2);
    expect(host.counts.ticks).toBe(ticks + 1);
    expect(await host.requests(() => host.pass(57 * MINUTE_MS))).toBe(0);
  });

  test('after a job has run, except once when its lease would have ended', async () => {
    await start({ sweepMs: null });
    await enqueue('now');
    await host.settle();
    expect(payloads).toEqual(['now']);
    expect(await host.requests(() => host.pass(MINUTE_MS))).toBe(STATEMENTS_A_TICK);
    expect(await host.requests(() => host.pass(HOUR_MS))).toBe(0);
  });

  test(
    'for a queue that external workers pull from, or for a paused queue',
    { tags: 'slow' },
    async () => {
      await start({ sweepMs: null });
      await host.call('PUT', '/v1/queues/pulled', { body: { delivery: 'pull' } });
      await host.call('POST', '/v1/jobs', { body: { queue: 'pulled', type: 't', payload: 1 } });
      await host.call('PUT', `/v1/queues/${QUEUE}`, { body: {} });
      await host.call('POST', `/v1/queues/${QUEUE}/pause`, { body: {} });
      await enqueue('held');
      await host.settle();
      expect(await host.requests(() => host.pass(HOUR_MS))).toBe(0);
      expect(payloads).toEqual([]);
    },
  );

  test('when the health route is called', async () => {
    await start({ sweepMs: null });
    const asked = host.requests(async () => {
      for (let probe = 0; probe < 60; probe += 1) {
        expect((await host.call('GET', '/v1/health', { scope: null })).status).toBe(200);
      }
    });
    expect(await asked).toBe(0);
  });
});

describe('a delayed job still starts on time', () => {
  test(
    'with the cron off, a job that is delayed by 90 seconds causes a query when it is due and not before',
    { tags: 'slow' },
    async () => {
      await start({ sweepMs: null });
      await enqueue('later', { delay_seconds: 90 });
      await host.settle();
      expect(await host.requests(() => host.pass(89_000, { cron: false }))).toBe(0);
      expect(payloads).toEqual([]);
      await host.pass(1100, { cron: false });
      expect(payloads).toEqual(['later']);
    },
  );

  test(
    'the earlier of two jobs starts first, whichever was added first',
    { tags: 'slow' },
    async () => {
      await start({ sweepMs: null });
      await enqueue('second', { delay_seconds: 600 });
      await enqueue('first', { delay_seconds: 300 });
      await enqueue('third', { delay_seconds: 900 });
      await host.pass(HOUR_MS, { cron: false });
      expect(payloads).toEqual(['first', 'second', 'third']);
    },
  );
});
