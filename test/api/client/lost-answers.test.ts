import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import {
  LeaseholdApiError,
  MAX_SEND_ATTEMPTS,
  pauseMs,
} from '../../../shared/client/connection.ts';
import {
  claim,
  complete,
  fail,
  heartbeat,
  release,
  snooze,
} from '../../../shared/client/leases.ts';
import type { LeasedJob } from '../../../shared/api/claims.ts';
import type { SendOptions } from '../../../shared/client/connection.ts';
import { webTimer } from '../../../shared/lib/web-ports.ts';
import { signToken, useApp } from '../../support/app.ts';
import { advanceClock } from '../../support/clock.ts';
import { withClient } from '../../support/with-client.ts';

const network = await withClient(await useApp());

const JOB = { type: 'try', payload: { a: 1 } };

async function leaseNewJob(queue: string): Promise<LeasedJob> {
  await network.add(queue);
  const job = await claim(network.client, queue);
  if (job === undefined) throw new Error(`nothing in ${queue}`);
  network.sent.length = 0;
  return job;
}

/** Checks that this number of requests was sent, and that all of them were the same. */
function expectSameRequests(count: number): void {
  expect(network.sent).toHaveLength(count);
  expect(new Set(network.sent.map((request) => JSON.stringify(request))).size).toBe(1);
}

describe('a call whose first attempt was cut off, and still holds its key', () => {
  /** @param heldFor an interval. The client's pauses move the clock of the database */
  async function callCutOff(
    queue: string,
    heldFor: string,
    options: SendOptions = {},
    fetch = network.fetch,
  ) {
    const { pool } = network.app.database;
    const input = { jobs: [{ queue, ...JOB }] };
    await network.add(queue);
    await network.client.api.enqueueJobs(input, { idempotencyKey: queue });
    await pool.query(
      `update leasehold.idempotency_keys set status = null, headers = null, body = null, claimed_until = created_at + $2::interval
       where key = leasehold.request_key($1)`,
      [queue, heldFor],
    );
    let now = 0;
    const sleep = async (ms: number, signal?: AbortSignal): Promise<void> => {
      // The time limit of an attempt must not pass.
      if (ms === 30_000) return await webTimer.sleep(ms, signal);
      now += ms;
      await advanceClock(pool, `${Math.round(ms)} ms`);
    };
    const ports = {
      clock: { now: () => now },
      timer: { ...webTimer, sleep },
      random: { next: () => 0.5 },
    };
    network.sent.length = 0;
    return await network
      .clientWith({ ports, fetch })
      .api.enqueueJobs(input, { ...options, idempotencyKey: queue });
  }
  const inFlight = { code: 'idempotency_key_in_flight' };

  test('waits until the key is free, and adds no second job', async () => {
    await callCutOff('cut', '60 s');
    expect(network.sent.length).toBeGreaterThan(MAX_SEND_ATTEMPTS);
    expect((await network.client.api.listJobs({ queue: 'cut' })).jobs).toHaveLength(2);
  });

  test(
    'also waits for a key that was taken at the end of its first minute',
    { tags: 'slow' },
    async () => {
      const outage = [new Response(null, { status: 503, headers: { 'retry-after': '59' } })];
      await callCutOff(
        'late',
        '119 s',
        {},
        async (request) => outage.pop() ?? network.fetch(request),
      );
      expect((await network.client.api.listJobs({ queue: 'late' })).jobs).toHaveLength(2);
    },
  );

  test(
    'gives up once the key should be free, or after the attempts that its caller allows',
    { tags: 'slow' },
    async () => {
      await expect(callCutOff('held', '70 s')).rejects.toMatchObject(inFlight);
      await expect(callCutOff('once', '60 s', { maxAttempts: 1 })).rejects.toMatchObject(inFlight);
      expectSameRequests(1);
    },
  );
});

describe('a repeat after a lost answer is safe', () => {
  test('adding a job: one job, reported as created', async () => {
    network.befall('/v1/jobs', 'lost', 'lost');
    const stored = await network.add('one');
    expectSameRequests(3);
    expect(stored.outcome).toBe('created');
    expect((await network.client.api.listJobs({ queue: 'one' })).jobs).toMatchObject([
      { id: stored.id },
    ]);
  });

  test('adding a batch: each job once', async () => {
    network.befall('/v1/jobs/batch', 'lost');
    const stored = await network.client.enqueue([
      { queue: 'batch', ...JOB },
      { queue: 'batch', ...JOB },
    ]);
    expectSameRequests(2);
    expect(stored.map(({ outcome }) => outcome)).toEqual(['created', 'created']);
    expect((await network.client.api.listJobs({ queue: 'batch' })).jobs).toHaveLength(2);
  });

  test('taking a job: the same lease, not a second one', async () => {
    await network.client.enqueue([
      { queue: 'claimed', ...JOB },
      { queue: 'claimed', ...JOB },
    ]);
    network.sent.length = 0;
    network.befall('/claims', 'lost');
    expect(await claim(network.client, 'claimed')).toMatchObject({ queue: 'claimed' });
    expectSameRequests(2);
    const { jobs } = await network.client.api.listJobs({ queue: 'claimed', state: 'running' });
    expect(jobs).toHaveLength(1);
  });

  test('completing a job: the job has succeeded', async () => {
    const job = await leaseNewJob('completed');
    network.befall('/complete', 'lost', 'lost');
    expect(await complete(network.client, job, { result: 1 })).toMatchObject({
      outcome: 'succeeded',
    });
    expectSameRequests(3);
  });

  test('reporting a failure: one attempt, one retry', async () => {
    const job = await leaseNewJob('failing');
    network.befall('/fail', 'lost');
    const end = await fail(network.client, job, { error: { code: 'x', message: 'y' } });
    expect(end.outcome).toBe('retrying');
    expect((await network.client.api.getJob({ id: job.id }))?.attempts).toHaveLength(1);
  });

  test.each(['release', 'snooze'] as const)('%s: the job is returned once', async (verb) => {
    const job = await leaseNewJob(verb);
    network.befall(`/${verb}`, 'lost');
    const end =
      verb === 'release'
        ? await release(network.client, job)
        : await snooze(network.client, job, { delay_seconds: 9 });
    expect(end.outcome).toBe(verb === 'release' ? 'queued' : 'scheduled');
    expectSameRequests(2);
  });

  test('cancelling a job: the job is cancelled', async () => {
    const { id } = await network.add('off');
    network.befall('/cancel', 'lost');
    expect((await network.client.cancel(id)).outcome).toBe('cancelled');
  });

  test('retrying a dead job: retried once, and reported as retried', async () => {
    const job = await leaseNewJob('letters');
    await fail(network.client, job, { error: { code: 'x', message: 'y' }, class: 'permanent' });
    network.sent.length = 0;
    network.befall('/retry', 'lost');
    const order = { jobs: [job.id], reason: 'r' };
    expect(await network.client.api.retryJobs(order)).toMatchObject({ count: 1 });
    expectSameRequests(2);
  });

  test('deleting a schedule: the schedule is gone', async () => {
    const schedule = { cron: '0 7 * * *', time_zone: 'UTC', queue: 's', type: 't', payload: {} };
    const { api } = network.client;
    await api.putSchedule({ name: 'daily', ...schedule });
    network.befall('/daily', 'lost');
    await api.deleteSchedule({ name: 'daily' });
    expect(await api.getSchedule({ name: 'daily' })).toBeUndefined();
  });
});

test('an event without an id is published once, and needs no idempotency key', async () => {
  const token = await signToken('outbox', { claims: { events: ['paid'] } });
  network.befall('/events', 'lost');
  const event = { type: 'paid', aggregate_type: 'order', aggregate_id: '1' };
  expect(await network.clientWith({ token }).api.publishEvent(event)).toMatchObject({ version: 1 });
  expectSameRequests(2);
  expect(network.sent[0]?.key).toBeNull();
});

test('so is an event for the outbox, whose outcome says that it is new', async () => {
  network.befall('/events', 'lost');
  const { api } = network.clientWith({ token: await signToken('outbox') });
  const event = { type: 'paid', aggregate_type: 'order', aggregate_id: '2' };
  const { id, ...appended } = await api.appendEvent(event);
  expect(appended).toMatchObject({ outcome: 'appended', version: 1 });
  expectSameRequests(2);
  expect(network.sent[0]?.key).toBeNull();
  expect(await api.appendEvent({ ...event, id })).toMatchObject({ outcome: 'exists' });
});

test('only a POST without ids of its own gets an idempotency key', async () => {
  const { client } = network;
  const job = await leaseNewJob('keys');
  await heartbeat(client, job, { step: 1 });
  await complete(client, job);
  await network.add('keys');
  await client.api.enqueueJob(JOB);
  const withId = () => ({ ...JOB, id: uuidv7() });
  await client.api.enqueueJob(withId());
  await client.api.enqueueJobs({ jobs: [withId(), withId()] });
  await client.api.enqueueJobs({ jobs: [withId(), JOB] });
  await client.api.claimFromQueue({ queue: 'keys' });
  await client.api.claimFromQueues({ queues: ['keys'] });
  await client.api.pauseQueue({ queue: 'keys' });
  const keyed = network.sent.map(({ path, key }) => [path.split('/').at(-1), key !== null]);
  expect(keyed).toEqual([
    ['heartbeat', false],
    ['complete', false],
    ['jobs', false],
    ['jobs', true],
    ['jobs', false],
    ['batch', false],
    ['batch', true],
    ['claims', false],
    ['claims', false],
    ['pause', true],
  ]);
  const keys = network.sent.flatMap(({ key }) => key ?? []);
  expect(new Set(keys).size).toBe(keys.length);
});

describe('which answers the client retries', () => {
  test('retries an unreachable service, up to the limit', async () => {
    network.befall(
      '/v1/jobs',
      ...Array.from({ length: MAX_SEND_ATTEMPTS }, () => 'refused' as const),
    );
    const failed = network.add('away');
    await expect(failed).rejects.toMatchObject({ code: 'no_response', status: 0 });
    expectSameRequests(MAX_SEND_ATTEMPTS);
  });

  test.each([429, 502, 503, 504])('retries a %s from a proxy', async (status) => {
    network.befall('/v1/jobs', () => new Response('<html>', { status }));
    expect(await network.add('proxy')).toMatchObject({
      outcome: 'created',
    });
    expectSameRequests(2);
  });

  test('retries when a proxy answers with its own page', async () => {
    network.befall('/v1/jobs', () => new Response('<html>Sign in to the hotel', { status: 200 }));
    expect(await network.add('hotel')).toMatchObject({
      outcome: 'created',
    });
    expectSameRequests(2);
  });

  test('does not retry a refused request, and throws all its details', async () => {
    const error = await network
      .add('refused', { maxAttempts: 0 })
      .catch((thrown: unknown) => thrown);
    expect(error).toBeInstanceOf(LeaseholdApiError);
    expect(error).toMatchObject({
      code: 'invalid_request',
      status: 400,
      problems: [{ path: 'max_attempts' }],
    });
    expect((error as LeaseholdApiError).requestId).toMatch(/^[\w.-]+$/);
    expectSameRequests(1);
  });

  test('does not follow a redirect', async () => {
    const location = { location: 'https://elsewhere.test/' };
    network.befall('/v1/jobs', () => new Response(null, { status: 307, headers: location }));
    const failed = network.add('moved');
    await expect(failed).rejects.toMatchObject({ code: 'unexpected_response', status: 307 });
    expectSameRequests(1);
  });

  test('does not retry after the caller aborted', async () => {
    const stop = new AbortController();
    network.befall('/v1/jobs', () => {
      stop.abort(new Error('gone'));
      return new Response('', { status: 503 });
    });
    const failed = network.client.api.enqueueJob(JOB, { signal: stop.signal });
    await expect(failed).rejects.toThrow('gone');
    expectSameRequests(1);
  });
});

describe('pauses between retries', () => {
  const random = (value: number) => ({ next: () => value });
  test('grow with each retry, with full jitter', () => {
    const most = [1, 2, 3, 4, 5, 6].map((tries) =>
      pauseMs({ retryAfterSeconds: undefined }, tries, random(1)),
    );
    expect(most).toEqual([400, 800, 1600, 3200, 5000, 5000]);
    expect(pauseMs({ retryAfterSeconds: undefined }, 3, random(0))).toBe(0);
  });

  test('are at least as long as Retry-After', () => {
    expect(pauseMs({ retryAfterSeconds: 7 }, 1, random(0))).toBe(7000);
  });
});
