import { describe, expect, test } from 'vitest';

import { webIds } from '../../../../shared/lib/web-ports.ts';
import { useApp } from '../../../support/app.ts';
import type { Answer } from '../../../support/app.ts';
import { addDeadJob, addJob, claimJob, claimJobs, readJob, report } from '../../support/pull.ts';

const app = await useApp();

const TRACE = '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01';

const post = (verb: string, body: object): Promise<Answer> =>
  app.call('POST', `/v1/jobs/${verb}`, {
    body: verb === 'cancel' ? { ...body, state: 'dead' } : body,
    actor: 'maria',
  });

async function addDeadJobs(queue: string, count: number): Promise<string[]> {
  const ids: string[] = [];
  for (let at = 0; at < count; at += 1) ids.push(await addDeadJob(app, queue));
  return ids;
}

describe('S1.11 reading dead jobs', () => {
  test('lists them by pages, oldest first', async () => {
    const ids = await addDeadJobs('listed', 3);
    const first = await app.call('GET', '/v1/dead-jobs?queue=listed&limit=2');
    expect((first.body['jobs'] as { id: string }[]).map(({ id }) => id)).toEqual(ids.slice(0, 2));
    const cursor = String(first.body['next_cursor']);
    const second = await app.call('GET', `/v1/dead-jobs?queue=listed&limit=2&cursor=${cursor}`);
    expect(second.body).toMatchObject({ jobs: [{ id: ids[2] }], next_cursor: null });
  });

  test('shows the reason, the last error and every attempt', async () => {
    await app.call('PUT', '/v1/queues/thrice', {
      body: { backoff_initial_ms: 0, max_attempts: 3 },
    });
    const id = await addJob(app, 'thrice');
    for (const message of ['first', 'second', 'third']) {
      const job = await claimJob(app, 'thrice');
      await report(app, job, 'fail', { error: { code: 'e', message }, class: 'transient' });
    }
    const { status, body } = await app.call('GET', `/v1/jobs/${id}`);
    expect(status).toBe(200);
    expect(body).toMatchObject({
      dead: { reason: 'attempts_used_up', error: { message: 'third' } },
      attempts: ['first', 'second', 'third'].map((message) => ({ error: { message } })),
    });
  });

  test('a live job is 404 here', async () => {
    const id = await addJob(app, 'alive');
    const noted = await app.call('PATCH', `/v1/dead-jobs/${id}`, { body: { note: 'x' } });
    expect(noted.status).toBe(404);
    expect((await app.call('PATCH', '/v1/dead-jobs/nonsense')).status).toBe(400);
  });

  test('a dead job can get an owner and a note', async () => {
    const id = await addDeadJob(app, 'noted');
    const path = `/v1/dead-jobs/${id}`;
    const owned = await app.call('PATCH', path, { body: { owner: 'maria' } });
    expect(owned.body).toMatchObject({ id, dead: { owner: 'maria', note: null } });
    const noted = await app.call('PATCH', path, { body: { note: 'asked the bank\nagain' } });
    expect(noted.body).toMatchObject({ dead: { owner: 'maria', note: 'asked the bank\nagain' } });
  });
});

describe('S1.11 retrying dead jobs by id', () => {
  test('the job keeps its fields, each time it is retried', async () => {
    await app.call('PUT', '/v1/queues/twice', { body: { backoff_initial_ms: 0, max_attempts: 1 } });
    const id = await addJob(app, 'twice', {
      payload: { keep: true },
      priority: 'high',
      dedup_key: 'D',
      ordering_key: 'O',
      tags: ['kept'],
      headers: { traceparent: TRACE },
    });
    for (const manual_retries of [0, 1, 2]) {
      const job = await claimJob(app, 'twice');
      expect(job).toMatchObject({
        id,
        attempt: 1,
        manual_retries,
        fencing_token: String(manual_retries + 1),
        payload: { keep: true },
        priority: 'high',
        ordering_key: 'O',
        headers: { traceparent: TRACE },
      });
      await report(app, job, 'fail', { error: { code: 'e', message: 'm' }, class: 'transient' });
      const { body } = await app.call('GET', `/v1/jobs/${id}`);
      expect(body).toMatchObject({
        dead: { reason: 'attempts_used_up' },
        manual_retries,
        tags: ['kept'],
      });
      expect(body['attempts']).toHaveLength(manual_retries + 1);
      if (manual_retries === 2) break;
      const sent = await post('retry', { jobs: [id], reason: `round ${manual_retries}` });
      expect(sent.body).toEqual({ count: 1, results: [{ id, outcome: 'retried' }] });
    }
    const { rows } = await app.database.pool.query(
      `select actor, details ->> 'reason' as reason
       from leasehold.job_events where job_id = $1 and type = 'retried' order by id`,
      [id],
    );
    expect(rows).toEqual([
      { actor: 'maria', reason: 'round 0' },
      { actor: 'maria', reason: 'round 1' },
    ]);
  });

  test('needs a reason and a list of ids', async () => {
    const id = await addDeadJob(app, 'reasons');
    for (const body of [
      { jobs: [id] },
      { jobs: [id], reason: '' },
      { jobs: [], reason: 'r' },
      { reason: 'all of them' },
    ]) {
      expect((await post('retry', body)).status).toBe(400);
      expect((await post('cancel', body)).status).toBe(400);
    }
    expect(await readJob(app, id)).toMatchObject({ state: 'dead' });
  });

  test('reports a job whose dedup key is in use again, and keeps it dead', async () => {
    const old = await addDeadJob(app, 'clash', { dedup_key: 'D' });
    const [other = ''] = await addDeadJobs('clash', 1);
    const live = await addJob(app, 'clash', { dedup_key: 'D' });
    const missing = webIds.uuidv7();
    const { body } = await post('retry', { jobs: [old, other, missing], reason: 'r' });
    expect(body).toEqual({
      count: 1,
      results: [
        { id: old, outcome: 'dedup_key_taken', clash: live },
        { id: other, outcome: 'retried' },
        { id: missing, outcome: 'not_found' },
      ],
    });
    expect(await readJob(app, old)).toMatchObject({ state: 'dead' });
  });

  test('a rate spreads the jobs over time', async () => {
    const ids = await addDeadJobs('slowly', 3);
    await post('retry', { jobs: ids, reason: 'r', per_second: 1 });
    expect(await claimJobs(app, 'slowly', { limit: 10 })).toHaveLength(1);
    const { rows } = await app.database.pool.query<{ spread: number }>(
      `select extract(epoch from max(run_at) - min(run_at))::int as spread
       from leasehold.job_state where queue = 'slowly' and lane > 0`,
    );
    expect(rows[0]?.spread).toBe(1);
  });

  test('dead jobs can be cancelled instead', async () => {
    const [id = ''] = await addDeadJobs('given-up', 1);
    const body = { jobs: [id], reason: 'customer left' };
    expect((await post('cancel', body)).body).toEqual({
      count: 1,
      results: [{ id, outcome: 'cancelled' }],
    });
    expect((await post('cancel', body)).body).toEqual({
      count: 0,
      results: [{ id, outcome: 'not_dead' }],
    });
    expect(await readJob(app, id)).toMatchObject({
      state: 'cancelled',
      finished_by: 'maria',
      reason: 'customer left',
    });
  });
});

describe('S1.11 retrying or cancelling all jobs that match a filter', () => {
  test('a dry run returns the count and a sample, and changes nothing', async () => {
    const ids = await addDeadJobs('dry', 3);
    for (const verb of ['retry', 'cancel']) {
      expect((await post(verb, { filter: { queue: 'dry' }, dry_run: true })).body).toEqual({
        count: 3,
        results: [],
        preview: {
          more: false,
          sample: ids,
          errors: [{ fingerprint: 'broken', message: 'It is broken.', count: 3 }],
          messages: { different: 1, most_common: [{ message: 'It is broken.', count: 3 }] },
        },
      });
    }
    expect(await readJob(app, ids[0] ?? '')).toMatchObject({ state: 'dead' });
  });

  test('a wrong count is 409 with the actual one, and nothing changes', async () => {
    await addDeadJobs('counted', 2);
    for (const [verb, expected] of [
      ['retry', 1],
      ['retry', 3],
      ['cancel', 0],
    ] as const) {
      const refused = await post(verb, {
        filter: { queue: 'counted' },
        expected_count: expected,
        reason: 'r',
      });
      expect(refused).toMatchObject({
        status: 409,
        body: { code: 'count_mismatch', actual_count: 2, expected_count: expected, more: false },
      });
    }
    const { body } = await app.call('GET', '/v1/dead-jobs?queue=counted');
    expect(body['jobs']).toHaveLength(2);
  });

  test('the right count changes exactly the jobs that match', async () => {
    const ids = await addDeadJobs('matched', 2);
    const other = await addDeadJob(app, 'matched', { type: 'other' });
    const order = { filter: { queue: 'matched', type: 'task' }, expected_count: 2, reason: 'r' };
    const sent = await post('retry', { ...order, per_second: 1000 });
    expect(sent.body).toMatchObject({ count: 2, results: [] });
    for (const id of ids) expect(await readJob(app, id)).toMatchObject({ manual_retries: 1 });
    expect(await readJob(app, other)).toMatchObject({ state: 'dead' });
    const rest = { filter: { queue: 'matched' }, expected_count: 1, reason: 'r' };
    expect((await post('cancel', rest)).body).toMatchObject({
      count: 1,
      results: [],
    });
    expect(await readJob(app, other)).toMatchObject({ state: 'cancelled' });
    const none = { ...rest, expected_count: 0 };
    expect((await post('cancel', none)).body).toEqual({ count: 0, results: [] });
  });
});
