import { describe, expect, test } from 'vitest';

import { Waits } from '../../../../shared/api/operation.ts';
import { webIds } from '../../../../shared/lib/web-ports.ts';
import { useApp } from '../../../support/app.ts';
import type { Answer } from '../../../support/app.ts';
import { addJob, claimJob, claimJobs } from '../../support/pull.ts';
import type { PulledJob } from '../../support/pull.ts';
import { createSteppedTime } from '../../support/stepped-time.ts';

const app = await useApp();

describe('taking jobs over HTTP', () => {
  test('returns the job, its lease and its fencing token, and stores the caller as owner', async () => {
    const id = await addJob(app, 'plain', { payload: { a: [1] }, tags: ['x'], priority: 'high' });
    const job = await claimJob(app, 'plain', { lease_seconds: 60 }, { actor: 'agent-7' });
    expect(job).toMatchObject({
      id,
      queue: 'plain',
      type: 'task',
      payload: { a: [1] },
      priority: 'high',
      attempt: 1,
      fencing_token: '1',
      idempotency_key: id,
      lease_seconds: 60,
    });
    expect(job['lease_remaining_ms']).toBeLessThanOrEqual(60_000);
    const read = await app.call('GET', `/v1/jobs/${id}`);
    expect(read.body).toMatchObject({ state: 'running', lease: { owner: 'agent-7' } });
  });

  test("returns a child's derived idempotency key, and not its id", async () => {
    const parentId = await addJob(app, 'family');
    await claimJob(app, 'family', {}, { actor: 'agent-7' });
    const child = { id: webIds.uuidv7(), queue: 'family', type: 'task' };
    await app.database.pool.query(`select leasehold.spawn($1, 'agent-7', 1, 'children', $2)`, [
      parentId,
      JSON.stringify([child]),
    ]);
    const { rows } = await app.database.pool.query<{ key: string }>(
      `select origin ->> 'idempotency_key' as key from leasehold.jobs where id = $1`,
      [child.id],
    );
    const job = await claimJob(app, 'family');
    expect(job).toMatchObject({ id: child.id, idempotency_key: rows[0]?.key });
    expect(job['idempotency_key']).not.toBe(child.id);
  });

  test('returns an empty list for an empty queue, also without a body', async () => {
    const { status, body } = await app.call('POST', '/v1/queues/nothing/claims');
    expect(status).toBe(200);
    expect(Object.keys(body)).toEqual(['claim_id', 'jobs']);
    expect(body['jobs']).toEqual([]);
  });

  test('a repeat with the same claim id returns the same leases, without a second attempt', async () => {
    for (let at = 0; at < 3; at += 1) await addJob(app, 'repeated');
    const ask = { claim_id: webIds.uuidv7(), limit: 2 };
    const first = await claimJobs(app, 'repeated', ask);
    const again = await claimJobs(app, 'repeated', ask);
    expect(first).toHaveLength(2);
    const leases = (jobs: PulledJob[]): Set<string> =>
      new Set(jobs.map(({ id, fencing_token: token, attempt }) => `${id} ${token} ${attempt}`));
    expect(leases(again)).toEqual(leases(first));
    expect(await claimJobs(app, 'repeated', { limit: 5 })).toHaveLength(1);
  });

  test('S2.8 another caller gets nothing for the same claim id', async () => {
    await addJob(app, 'stolen');
    const ask = { claim_id: webIds.uuidv7() };
    expect(await claimJobs(app, 'stolen', ask, { actor: 'first' })).toHaveLength(1);
    expect(await claimJobs(app, 'stolen', ask, { actor: 'second' })).toEqual([]);
  });

  test('works for every valid queue name', async () => {
    for (const queue of ['a/b', '%00', '🐘', "it's; --", 'a b?c#d']) {
      const id = await addJob(app, queue);
      expect((await claimJob(app, queue)).id).toBe(id);
    }
  });
});

describe('S1.17 a batch has only as many jobs as its lease has time for', () => {
  test('when the jobs run one after another', async () => {
    for (let at = 0; at < 6; at += 1) await addJob(app, 'batch');
    const ask = { limit: 6, lease_seconds: 10 };
    expect(await claimJobs(app, 'batch', { ...ask, seconds_per_job: 4 })).toHaveLength(2);
    expect(await claimJobs(app, 'batch', { ...ask, seconds_per_job: 60 })).toHaveLength(1);
    expect(await claimJobs(app, 'batch', { ...ask, seconds_per_job: 2 })).toHaveLength(3);
  });
});

describe('a claim that waits for jobs', () => {
  test('queries again at growing intervals, and holds no connection between them', async () => {
    const time = createSteppedTime();
    const request = await app.request('POST', '/v1/queues/later/claims', { body: { wait: 20 } });
    const asked = app.callApp({ deps: app.deps(time) }, request);
    const first = await time.nextPause();
    expect(first.milliseconds).toBe(500);
    const { rows } = await app.database.pool.query(
      `select 1 from pg_stat_activity
       where datname = current_database() and state <> 'idle' and pid <> pg_backend_pid()`,
    );
    expect(rows).toEqual([]);
    first.end();
    const second = await time.nextPause();
    expect(second.milliseconds).toBe(750);
    const id = await addJob(app, 'later');
    second.end();
    expect((await asked).body['jobs']).toMatchObject([{ id, attempt: 1 }]);
  });

  test('returns an empty list when the time is over', async () => {
    const time = createSteppedTime();
    const request = await app.request('POST', '/v1/queues/never/claims', { body: { wait: 1 } });
    const asked = app.callApp({ deps: app.deps(time) }, request);
    (await time.nextPause()).end();
    const last = await time.nextPause();
    expect(last.milliseconds).toBe(500);
    last.end();
    expect(await asked).toMatchObject({ status: 200, body: { jobs: [] } });
  });

  test('ends before the platform stops the function', async () => {
    const time = createSteppedTime();
    const request = await app.request('POST', '/v1/queues/short/claims', { body: { wait: 20 } });
    const asked = app.callApp({ deps: app.deps({ ...time, invocationMs: 2400 }) }, request);
    const only = await time.nextPause();
    expect(only.milliseconds).toBe(400);
    only.end();
    expect((await asked).body['jobs']).toEqual([]);
  });

  test(
    'returns at once when its caller has 50 other waiting requests, without delaying other callers',
    { tags: 'slow' },
    async () => {
      const time = createSteppedTime();
      const deps = app.deps({ ...time, waits: new Waits() });
      const wait = async (actor: string): Promise<Answer> => {
        const body = { wait: 20 };
        return await app.callApp(
          { deps },
          await app.request('POST', '/v1/queues/idle/claims', { body, actor }),
        );
      };
      const greedy = Array.from({ length: 50 }, async () => await wait('greedy'));
      const pauses = await Promise.all(greedy.map(async () => await time.nextPause()));
      expect(await wait('greedy')).toMatchObject({ status: 200, body: { jobs: [] } });
      const other = wait('other');
      await addJob(app, 'idle');
      (await time.nextPause()).end();
      expect((await other).body['jobs']).toHaveLength(1);
      // The time is over for all of them. Each queries once more and ends.
      for (const pause of pauses) pause.end();
      const rest = async (): Promise<void> => {
        for (;;) (await time.nextPause()).end();
      };
      void rest();
      await Promise.all(greedy);
      expect(deps.waits.size).toBe(0);
    },
  );

  test('takes no job after the caller has gone', async () => {
    const time = createSteppedTime();
    const gone = new AbortController();
    const plain = await app.request('POST', '/v1/queues/gone/claims', { body: { wait: 20 } });
    const asked = app.callApp(
      { deps: app.deps(time) },
      new Request(plain, { signal: gone.signal }),
    );
    await time.nextPause();
    await addJob(app, 'gone');
    gone.abort();
    expect((await asked).body['jobs']).toEqual([]);
    expect(await claimJobs(app, 'gone')).toHaveLength(1);
  });
});
