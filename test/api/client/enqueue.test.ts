/** A new job has the options of its request. The rest comes from the definition of its type in the deployment. */
import { expect, test } from 'vitest';
import { z } from 'zod';

import type { Client } from '../../../shared/client/client.ts';
import { claimBatch } from '../../../shared/client/leases.ts';
import { defineJob } from '../../../shared/handlers/define-job.ts';
import { signToken, useApp } from '../../support/app.ts';
import { readClock } from '../../support/clock.ts';
import { withClient } from '../../support/with-client.ts';

const welcome = defineJob({
  type: 'email.welcome',
  queue: 'emails',
  maxAttempts: 7,
  schema: z.object({ to: z.string() }),
});
const nightly = defineJob({ type: 'nightly', run: () => undefined });

type TypedClient = Client<{ readonly '~jobs'?: readonly [typeof welcome, typeof nightly] }>;
const network = await withClient(await useApp({ jobs: [welcome, nightly] }));
const client = network.client as TypedClient;

test('a job gets the queue and the attempts of its definition, even if this deployment cannot run it', async () => {
  const { id } = await client.enqueue('email.welcome', { to: 'ada' });
  expect(await client.api.getJob({ id })).toMatchObject({ queue: 'emails', max_attempts: 7 });
  const [one, two] = await client.enqueue([
    { type: 'email.welcome', payload: { to: 'ada' }, maxAttempts: 2 },
    { type: 'nightly' },
  ]);
  expect(await client.api.getJob({ id: one?.id ?? '' })).toMatchObject({
    queue: 'emails',
    max_attempts: 2,
  });
  expect(await client.api.getJob({ id: two?.id ?? '' })).toMatchObject({ queue: 'nightly' });
});

test('a schedule gets the queue of the definition too', async () => {
  const times = { cron: '0 7 * * *', time_zone: 'UTC', payload: { to: 'ada@example.com' } };
  const { api } = client;
  expect(await api.putSchedule({ name: 'a', type: 'email.welcome', ...times })).toMatchObject({
    queue: 'emails',
  });
  expect(await api.putSchedule({ name: 'b', type: 'unknown', ...times })).toMatchObject({
    queue: 'unknown',
  });
});

test('a token for another queue is refused, although the request names no queue', async () => {
  const token = await signToken('enqueue operate', { queues: ['email.welcome'] });
  const limited = network.clientWith({ token });
  const times = { cron: '0 7 * * *', time_zone: 'UTC', payload: {} };
  const job = { type: 'email.welcome', payload: { to: 'ada' } };
  for (const refused of [
    () => limited.enqueue(job.type, job.payload),
    () => limited.enqueue([{ ...job, queue: 'email.welcome' }, job]),
    () => limited.api.putSchedule({ name: 'c', type: job.type, ...times }),
  ]) {
    await expect(refused()).rejects.toMatchObject({ code: 'forbidden' });
  }
  expect((await client.api.getSchedule({ name: 'c' })) ?? 'none').toBe('none');
});

test('every option arrives', async () => {
  const { client } = network;
  const { pool } = network.app.database;
  const at = new Date((await readClock(pool)) + 3_600_000);
  const options = {
    runAt: at,
    priority: 'high',
    maxAttempts: 3,
    orderingKey: 'o',
    dedupKey: 'd',
    onDuplicate: 'replace',
    tags: ['a', 'b'],
    headers: { source: 'test' },
  } as const;
  const { id, runAt } = await client.enqueue('options', undefined, options);
  expect(runAt).toEqual(at);
  expect(await client.api.getJob({ id })).toMatchObject({
    payload: null,
    priority: 'high',
    max_attempts: 3,
    ordering_key: 'o',
    dedup_key: 'd',
    tags: ['a', 'b'],
    headers: { source: 'test' },
  });
  const before = await readClock(pool);
  const later = await client.enqueue('options', 1, { delay: '10 min' });
  expect(later.runAt.getTime() - before).toBeGreaterThanOrEqual(600_000);
  expect(later.runAt.getTime() - (await readClock(pool))).toBeLessThanOrEqual(600_000);
});

test('the ids of a batch have its order, and so have its jobs', async () => {
  const added = await network.client.enqueue(
    Array.from({ length: 50 }, (_, payload) => ({ type: 'in-order', payload })),
  );
  const ids = added.map(({ id }) => id);
  expect(ids.toSorted()).toEqual(ids);
  const { jobs } = await claimBatch(network.client, 'in-order', { limit: 50 });
  expect(jobs.map(({ payload }) => payload)).toEqual(jobs.map((_, at) => at));
});
