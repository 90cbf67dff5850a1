import { describe, expect, test } from 'vitest';

import { webClock, webIds } from '../../../shared/lib/web-ports.ts';
import { useApp } from '../../support/app.ts';
import type { Answer } from '../../support/app.ts';
import { addDeadJob, addJob, claimJob, claimJobs, readJob, report } from '../support/pull.ts';
import { createSteppedTime } from '../support/stepped-time.ts';

const app = await useApp();

const enqueue = (body: unknown): Promise<Answer> => app.call('POST', '/v1/jobs', { body });

describe('a dedup key over HTTP', () => {
  const JOB = { type: 'task', dedup_key: 'K', payload: 1 };

  test('returns the job that has the key, in a batch too', async () => {
    const job = { ...JOB, queue: 'dedup' };
    const first = await enqueue(job);
    const second = await enqueue({ ...job, payload: 2 });
    expect(first.status).toBe(201);
    expect(second).toMatchObject({
      status: 200,
      body: { id: first.body['id'], outcome: 'duplicate' },
    });
    expect(second.headers.get('location')).toBe(`/v1/jobs/${String(first.body['id'])}`);
    const batch = await app.call('POST', '/v1/jobs/batch', { body: { jobs: [job, job] } });
    expect(batch).toMatchObject({
      status: 200,
      body: { jobs: [1, 2].map(() => ({ id: first.body['id'], outcome: 'duplicate' })) },
    });
  });

  test('replaces a waiting job with on_duplicate: replace', async () => {
    const job = { ...JOB, queue: 'replaced', on_duplicate: 'replace' };
    const first = await enqueue(job);
    const second = await enqueue({ ...job, payload: 2 });
    expect(second.status).toBe(201);
    expect(await readJob(app, String(first.body['id']))).toMatchObject({ state: 'cancelled' });
    expect((await claimJob(app, 'replaced'))['payload']).toBe(2);
  });

  test('keys are compared as written', async () => {
    const keys = ['é', 'e\u0301', '1', '1.0', 'a', 'A', 'a ', '["ab","c"]', '["a","bc"]', 'null'];
    const ids = new Set<unknown>();
    for (const key of keys) {
      const { body } = await enqueue({ queue: 'd5', type: 't', payload: 0, dedup_key: key });
      ids.add(body['id']);
    }
    expect(ids.size).toBe(keys.length);
  });
});

describe('a repeated id is the same job only with equal JSON', () => {
  test.each([
    ['nested values', { pk: { id: 1 } }, { pk: { id: 2 } }, 409],
    ['text split at another place', ['ab', 'c'], ['a', 'bc'], 409],
    ['a number and its text', 1, '1', 409],
    ['null and missing', { a: null }, {}, 409],
    ['composed and decomposed Unicode', 'é', 'e\u0301', 409],
    ['order of a list', [1, 2], [2, 1], 409],
  ])('%s', async (_name, one, other, status) => {
    const job = { id: webIds.uuidv7(), queue: 'd5-id', type: 't' };
    await enqueue({ ...job, payload: one });
    expect((await enqueue({ ...job, payload: other })).status).toBe(status);
    expect((await enqueue({ ...job, payload: one })).status).toBe(200);
  });

  test('the order of keys, white space and number formats do not matter', async () => {
    const id = webIds.uuidv7();
    const raw = (payload: string): string =>
      `{"id":"${id}","queue":"d5-raw","type":"t","payload":${payload}}`;
    expect((await enqueue(raw('{"a":1,"b":[1.0]}'))).status).toBe(201);
    for (const payload of ['{"b":[1],"a":1}', '{ "a": 1e0, "b": [ 10e-1 ] }']) {
      expect((await enqueue(raw(payload))).status).toBe(200);
    }
  });
});

describe('tags and filters', () => {
  test('find jobs, also on later pages', async () => {
    const before = new Date(webClock.now() - 1000).toISOString();
    const a = await addJob(app, 'found', { tags: ['red', 'big'], ordering_key: 'o', type: 'one' });
    const b = await addJob(app, 'found', { tags: ['red'], dedup_key: 'd', type: 'two' });
    await addJob(app, 'found');
    const after = new Date(webClock.now() + 1000).toISOString();
    const ids = async (query: string): Promise<unknown[]> =>
      ((await app.call('GET', `/v1/jobs?${query}`)).body['jobs'] as { id: string }[]).map(
        ({ id }) => id,
      );
    expect(await ids('tag=red')).toEqual([b, a]);
    expect(await ids('tag=red&queue=found&type=one')).toEqual([a]);
    expect(await ids('ordering_key=o')).toEqual([a]);
    expect(await ids('dedup_key=d')).toEqual([b]);
    expect(await ids('queue=found&state=queued')).toHaveLength(3);
    expect(await ids('queue=found&state=dead')).toEqual([]);
    expect(await ids(`queue=found&from=${before}&until=${after}`)).toHaveLength(3);
    expect(await ids(`queue=found&until=${before}`)).toEqual([]);
    const { body } = await app.call('GET', '/v1/jobs?tag=red&limit=1');
    expect(await ids(`tag=red&limit=1&cursor=${String(body['next_cursor'])}`)).toEqual([a]);
  });

  test.each([
    ['from=yesterday', 'from'],
    ['until=2030-01-01', 'until'],
    ['tag=', 'tag'],
    ['ordering_key=%00', 'ordering_key'],
    [`dedup_key=${'k'.repeat(201)}`, 'dedup_key'],
  ])('%s is 400', async (query, path) => {
    const { status, body } = await app.call('GET', `/v1/jobs?${query}`);
    expect(status).toBe(400);
    expect(body['problems']).toMatchObject([{ path }]);
  });
});

describe('retry limits of one job', () => {
  test('S1.8 a job can have its own number of attempts', async () => {
    await addJob(app, 'budget', { max_errors: 1 });
    const job = await claimJob(app, 'budget');
    const end = await report(app, job, 'fail', { error: { code: 'e', message: 'm' } });
    expect(end.body).toMatchObject({ outcome: 'dead' });
    expect(await readJob(app, job.id)).toMatchObject({
      dead: { reason: 'unknown_failures_used_up' },
    });
  });

  test('S1.9 a job can have its own time limit for retries', async () => {
    await addJob(app, 'time-budget', { retry_for_seconds: 1 });
    const job = await claimJob(app, 'time-budget');
    await report(app, job, 'fail', {
      error: { code: 'e', message: 'm' },
      class: 'transient',
      retry_after_seconds: 60,
    });
    expect(await readJob(app, job.id)).toMatchObject({ dead: { reason: 'retry_time_used_up' } });
  });
});

describe('cancelling and editing a job', () => {
  test('a pending job is cancelled at once, and a repeat gets the same answer', async () => {
    const id = await addJob(app, 'cancelled');
    for (let at = 0; at < 2; at += 1) {
      expect(
        await app.call('POST', '/v1/jobs/cancel', {
          body: { job: id },
          headers: { 'idempotency-key': 'off' },
        }),
      ).toMatchObject({
        status: 200,
        body: { id, outcome: 'cancelled' },
      });
    }
    expect(await claimJobs(app, 'cancelled')).toEqual([]);
  });

  test('a job that has succeeded stays as it is, and a dead one is cancelled', async () => {
    const done = await addJob(app, 'ended');
    await report(app, await claimJob(app, 'ended'), 'complete');
    const cancel = async (job: string) =>
      (await app.call('POST', '/v1/jobs/cancel', { body: { job } })).body;
    expect(await cancel(done)).toMatchObject({ count: 0, outcome: 'already_ended' });
    expect(await cancel(await addDeadJob(app, 'ended'))).toMatchObject({
      count: 1,
      outcome: 'cancelled',
    });
  });

  test('a pending job gets a new time and priority, a running job does not', async () => {
    const id = await addJob(app, 'changed');
    const later = new Date(webClock.now() + 3_600_000).toISOString();
    const changed = await app.call('POST', '/v1/jobs/reschedule', {
      body: { job: id, run_at: later, priority: 'urgent' },
    });
    expect(changed.body).toMatchObject({ outcome: 'rescheduled' });
    expect(await readJob(app, id)).toMatchObject({ priority: 'urgent', run_at: later });
    await app.call('POST', '/v1/jobs/reschedule', {
      body: { job: id, run_at: '2020-01-01T00:00:00Z' },
    });
    expect((await claimJob(app, 'changed')).id).toBe(id);
    expect(
      await app.call('POST', '/v1/jobs/reschedule', { body: { job: id, priority: 'low' } }),
    ).toMatchObject({
      body: { outcome: 'not_pending' },
    });
    const far = await app.call('POST', '/v1/jobs/reschedule', {
      body: { job: id, run_at: '2999-01-01T00:00:00Z' },
    });
    expect(far).toMatchObject({ status: 400 });
  });
});

describe('GET /v1/jobs/{id}?wait', () => {
  async function waiting(id: string): Promise<{
    readonly time: ReturnType<typeof createSteppedTime>;
    readonly asked: Promise<Answer>;
  }> {
    const time = createSteppedTime();
    const request = await app.request('GET', `/v1/jobs/${id}?wait=20`);
    return { time, asked: app.callApp({ deps: app.deps(time) }, request) };
  }

  test('answers when the job has ended, and holds no database connection while it waits', async () => {
    const id = await addJob(app, 'awaited');
    const { time, asked: answer } = await waiting(id);
    const first = await time.nextPause();
    expect(first.milliseconds).toBe(500);
    const { rows } = await app.database.pool.query(
      `select 1 from pg_stat_activity
       where datname = current_database() and state <> 'idle' and pid <> pg_backend_pid()`,
    );
    expect(rows).toEqual([]);
    first.end();
    const second = await time.nextPause();
    await report(app, await claimJob(app, 'awaited'), 'complete', { result: 42 });
    second.end();
    expect((await answer).body).toMatchObject({ state: 'succeeded', result: 42 });
  });

  test('answers at once for a dead or cancelled job', async () => {
    const off = await addJob(app, 'off');
    await app.call('POST', '/v1/jobs/cancel', { body: { job: off } });
    for (const id of [off, await addDeadJob(app, 'awaited-dead')]) {
      const { status } = await app.call('GET', `/v1/jobs/${id}?wait=20`);
      expect(status).toBe(200);
    }
  });

  test('returns the present state when the time is over', async () => {
    const id = await addJob(app, 'slow');
    const { time, asked: answer } = await waiting(id);
    let answered = false;
    const done = answer.finally(() => (answered = true));
    for (let at = 0; at < 40 && !answered; at += 1) {
      const pause = await Promise.race([time.nextPause(), done.then(() => undefined)]);
      pause?.end();
    }
    expect((await answer).body).toMatchObject({ id, state: 'queued' });
  });

  test.each(['21', '-1', '1.5', 'x', ''])('wait=%s is 400', async (wait) => {
    const { status } = await app.call('GET', `/v1/jobs/${webIds.uuidv7()}?wait=${wait}`);
    expect(status).toBe(400);
  });
});
