import { describe, expect, test } from 'vitest';
import { z } from 'zod';

import { defineJob } from '../../../shared/handlers/define-job.ts';
import { waitForStableLog } from '../../support/stable-log.ts';
import { useApp } from '../../support/app.ts';
import { addDeadJob, addJob, claimJob, claimJobs, readJob } from '../support/pull.ts';

const served = defineJob({ queue: 'served', type: 'task', schema: z.any(), run: () => null });
const app = await useApp({ jobs: [served] });

function pathsOf(body: Readonly<Record<string, unknown>>): string[] {
  return (body['problems'] as { path: string }[]).map(({ path }) => path);
}

describe('a queue', () => {
  test('is created by the first PUT, and the next PUT changes only the given settings', async () => {
    const made = await app.call('PUT', '/v1/queues/settings', {
      body: { lease_seconds: 60, concurrency: 3 },
    });
    expect(made).toMatchObject({
      status: 200,
      body: { name: 'settings', lease_seconds: 60, concurrency: 3, delivery: 'handler' },
    });
    const changed = await app.call('PUT', '/v1/queues/settings', {
      body: { concurrency: null, weight: 5 },
    });
    expect(changed.body).toMatchObject({ lease_seconds: 60, concurrency: null, weight: 5 });
    expect((await app.call('GET', '/v1/queues/settings')).body).toEqual(changed.body);
  });

  test.each([
    [{ lease_seconds: 0 }, 'lease_seconds'],
    [{ lease_seconds: null }, 'lease_seconds'],
    [{ weights: 1 }, 'weights'],
    [{ delivery: 'carrier pigeon' }, 'delivery'],
  ])('%j is 400, and names the field', async (body, path) => {
    const refused = await app.call('PUT', '/v1/queues/refused', { body });
    expect(refused.status).toBe(400);
    expect(pathsOf(refused.body)).toEqual([path]);
    expect((await app.call('GET', '/v1/queues/refused')).status).toBe(404);
  });

  test('that does not exist is 404, and an invalid name is 400', async () => {
    expect((await app.call('GET', '/v1/queues/missing')).body['code']).toBe('not_found');
    expect((await app.call('GET', '/v1/queues/%2E%2E%00')).status).toBe(400);
    expect((await app.call('PUT', `/v1/queues/${'a'.repeat(129)}`, { body: {} })).status).toBe(400);
  });

  test('is deleted only when it has neither jobs nor schedules', async () => {
    const remove = async () => await app.call('DELETE', '/v1/queues/over');
    expect(await remove()).toMatchObject({ status: 404, body: { code: 'not_found' } });
    const schedule = {
      cron: '0 2 * * *',
      time_zone: 'UTC',
      queue: 'over',
      type: 'task',
      payload: null,
    };
    await app.call('PUT', '/v1/queues/over', { body: {} });
    await app.call('PUT', '/v1/schedules/of-it', { body: schedule });
    const inUse = { status: 409, body: { code: 'queue_in_use' } };
    expect(await remove()).toMatchObject(inUse);
    await app.call('DELETE', '/v1/schedules/of-it');

    const waiting = await addJob(app, 'over');
    expect(await remove()).toMatchObject(inUse);
    await app.call('POST', '/v1/jobs/cancel', { body: { job: waiting } });
    const jobId = await addDeadJob(app, 'over');
    expect(await remove()).toMatchObject(inUse);
    const resolved = { jobs: [jobId], reason: 'over' };
    await app.call('POST', '/v1/jobs/cancel', { body: { state: 'dead', ...resolved } });

    expect((await remove()).status).toBe(204);
    expect((await app.call('GET', '/v1/queues/over')).status).toBe(404);
    expect((await app.call('GET', `/v1/jobs/${jobId}`)).body['state']).toBe('cancelled');
    await waitForStableLog(app.deps().sql);
    const { body } = await app.call('GET', '/v1/events?queue=over&type=deleted');
    expect(body['events']).toMatchObject([{ type: 'deleted', actor: 'route-tests' }]);
  });

  test('the list of queues has pages', async () => {
    for (const name of ['page a', 'page b', 'page c']) {
      await app.call('PUT', `/v1/queues/${encodeURIComponent(name)}`, { body: {} });
    }
    const seen: string[] = [];
    let cursor = '';
    for (let page = 0; page < 20; page += 1) {
      const { body } = await app.call('GET', `/v1/queues?limit=2${cursor}`);
      seen.push(...(body['queues'] as { name: string }[]).map(({ name }) => name));
      if (body['next_cursor'] === null) break;
      cursor = `&cursor=${encodeURIComponent(body['next_cursor'] as string)}`;
    }
    expect(seen).toEqual(expect.arrayContaining(['page a', 'page b', 'page c']));
    expect(seen).toEqual([...new Set(seen)].toSorted());
  });
});

describe('pause and resume', () => {
  test('stop and restart a queue, show who did it and why, and can be repeated', async () => {
    const id = await addJob(app, 'halted');
    const paused = await app.call('POST', '/v1/queues/halted/pause', {
      body: { reason: 'provider is down' },
      actor: 'maria',
    });
    expect(paused).toMatchObject({
      status: 200,
      body: { changed: true, paused: { by: 'maria', reason: 'provider is down' } },
    });
    expect((await app.call('POST', '/v1/queues/halted/pause')).body).toMatchObject({
      changed: false,
    });
    expect(await claimJobs(app, 'halted')).toEqual([]);
    expect(await readJob(app, id)).toMatchObject({ state: 'queued', waiting_for: 'pause' });
    const resumed = await app.call('POST', '/v1/queues/halted/resume');
    expect(resumed.body).toMatchObject({ changed: true, paused: null });
    expect(await claimJobs(app, 'halted')).toHaveLength(1);
  });

  test('resuming wakes the handlers of the queue', async () => {
    await app.call('PUT', '/v1/queues/served', { body: {} });
    await app.backgroundDone();
    app.launched.length = 0;
    await app.call('POST', '/v1/queues/served/pause');
    await app.call('POST', '/v1/queues/served/resume');
    await app.backgroundDone();
    expect(app.launched).toEqual([{ task: 'work', queue: 'served' }]);
  });
});

describe('S1.14 a blocked ordering key', () => {
  test('delays only its own jobs, and is listed with the job that blocks it', async () => {
    const head = await addDeadJob(app, 'ordered', { ordering_key: 'A' });
    for (let at = 0; at < 3; at += 1) await addJob(app, 'ordered', { ordering_key: 'A' });
    const free = await addJob(app, 'ordered', { ordering_key: 'B' });
    expect((await claimJob(app, 'ordered')).id).toBe(free);
    expect(await claimJobs(app, 'ordered')).toEqual([]);
    const { body } = await app.call('GET', '/v1/queues/ordered/blocked-keys');
    expect(body).toEqual({
      keys: [{ ordering_key: 'A', waiting: 3, blocked_by: head, blocked_by_state: 'dead' }],
      next_cursor: null,
    });
    await app.call('POST', '/v1/jobs/cancel', {
      body: { state: 'dead', jobs: [head], reason: 'given up' },
    });
    expect(await claimJobs(app, 'ordered', { limit: 10 })).toHaveLength(1);
  });

  test('the list has pages', async () => {
    for (const key of ['k1', 'k2', 'k3']) {
      await addJob(app, 'pages', { ordering_key: key });
      await addJob(app, 'pages', { ordering_key: key });
    }
    const seen: unknown[] = [];
    let cursor = '';
    for (let page = 0; page < 5; page += 1) {
      const { body } = await app.call('GET', `/v1/queues/pages/blocked-keys?limit=1${cursor}`);
      seen.push(...(body['keys'] as { ordering_key: string }[]).map((key) => key.ordering_key));
      if (body['next_cursor'] === null) break;
      cursor = `&cursor=${body['next_cursor'] as string}`;
    }
    expect(seen).toEqual(['k1', 'k2', 'k3']);
  });
});
