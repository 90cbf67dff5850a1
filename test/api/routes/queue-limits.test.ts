import { beforeEach, describe, expect, test } from 'vitest';

import { callRow } from '../../../shared/database/call-sql.ts';
import { useApp } from '../../support/app.ts';
import type { Answer } from '../../support/app.ts';
import { claimJob as claimInSql, newJob } from '../../support/sql/lease-core.ts';
import { addDeadJob, addJob, claimJob, readJob, report } from '../support/pull.ts';

const app = await useApp();
beforeEach(async () => {
  await addJob(app, 'mine');
  await addJob(app, 'theirs');
});

const JOB = { type: 'task', payload: 0 };
const LIMITED = { queues: ['mine'] };
const TWO = { queues: ['mine', 'second'] };

function call(method: string, path: string, body?: unknown, token = LIMITED): Promise<Answer> {
  return app.call(method, path, { ...(body === undefined ? {} : { body }), ...token });
}

describe('a token for certain queues', () => {
  test.each([
    ['POST', '/v1/jobs', { ...JOB, queue: 'theirs' }],
    [
      'POST',
      '/v1/jobs/batch',
      {
        jobs: [
          { ...JOB, queue: 'mine' },
          { ...JOB, queue: 'theirs' },
        ],
      },
    ],
    ['GET', '/v1/jobs?queue=theirs', undefined],
    ['POST', '/v1/queues/theirs/claims', {}],
    ['POST', '/v1/claims', { queues: ['mine', 'theirs'] }],
    ['GET', '/v1/queues/theirs', undefined],
    ['PUT', '/v1/queues/theirs', { weight: 2 }],
    ['POST', '/v1/queues/theirs/pause', {}],
    ['POST', '/v1/queues/theirs/resume', {}],
    ['GET', '/v1/queues/theirs/blocked-keys', undefined],
    ['GET', '/v1/dead-jobs?queue=theirs', undefined],
    ['POST', '/v1/jobs/run-retries', { queue: 'theirs' }],
    ['POST', '/v1/jobs/cancel', { filter: { queue: 'theirs', tag: 'none' } }],
    ['POST', '/v1/jobs/retry', { filter: { queue: 'theirs' }, dry_run: true }],
    ['POST', '/v1/jobs/cancel', { state: 'dead', filter: { queue: 'theirs' }, dry_run: true }],
  ])('%s %s is 403 for another queue', async (method, path, body) => {
    const refused = await call(method, path, body);
    expect(refused).toMatchObject({ status: 403, body: { code: 'forbidden' } });
    const allowed = await call(method, path.replace('theirs', 'mine'), mine(body));
    expect(allowed.status).toBeLessThan(300);
  });

  test.each([
    ['GET', ''],
    ['GET', '?wait=1'],
  ])('%s of a job in another queue is 404%s', async (method, suffix) => {
    const id = await addJob(app, 'theirs');
    const refused = await call(method, `/v1/jobs/${id}${suffix}`);
    expect(refused).toMatchObject({ status: 404, body: { code: 'not_found' } });
    expect(await readJob(app, id)).toMatchObject({ state: 'queued', priority: 'normal' });
  });

  test.each([
    ['heartbeat', { step: 1 }],
    ['complete', {}],
    ['fail', { error: { code: 'e', message: 'm' } }],
    ['release', {}],
    ['snooze', { delay_seconds: 1 }],
  ] as const)('%s of a lease in another queue is 404', async (verb, fields) => {
    await addJob(app, `leased ${verb}`);
    const job = await claimJob(app, `leased ${verb}`);
    expect((await report(app, job, verb, fields, LIMITED)).status).toBe(404);
    const own = { queues: [`leased ${verb}`] };
    expect((await report(app, job, verb, fields, own)).status).toBe(200);
  });

  test('reads and changes only dead jobs of its own queues', async () => {
    const [own, other] = [await addDeadJob(app, 'second'), await addDeadJob(app, 'others dead')];
    const path = `/v1/dead-jobs/${other}`;
    expect((await call('GET', `/v1/jobs/${other}`)).status).toBe(404);
    expect((await call('PATCH', path, { note: 'x' })).status).toBe(404);
    for (const [verb, state] of [['retry'], ['cancel', 'dead']]) {
      const order = { jobs: [other], state, reason: 'r' };
      expect((await call('POST', `/v1/jobs/${verb}`, order)).body).toEqual({
        count: 0,
        results: [{ id: other, outcome: 'not_found' }],
      });
    }
    const both = { jobs: [other, own], reason: 'r' };
    expect((await call('POST', '/v1/jobs/retry', both, TWO)).body).toEqual({
      count: 1,
      results: [
        { id: other, outcome: 'not_found' },
        { id: own, outcome: 'retried' },
      ],
    });
    expect(await readJob(app, other)).toMatchObject({ state: 'dead' });
  });

  test('lists its only queue, or asks which one when it has several', async () => {
    const one = await call('GET', '/v1/jobs');
    expect(new Set((one.body['jobs'] as { queue: string }[]).map(({ queue }) => queue))).toEqual(
      new Set(['mine']),
    );
    for (const path of ['/v1/jobs', '/v1/dead-jobs']) {
      expect((await call('GET', path)).status).toBe(200);
      const several = await call('GET', path, undefined, TWO);
      expect(several).toMatchObject({ status: 400, body: { problems: [{ path: 'queue' }] } });
    }
    const bulk = await call(
      'POST',
      '/v1/jobs/retry',
      { filter: { type: 'task' }, dry_run: true },
      TWO,
    );
    expect(bulk).toMatchObject({ status: 400, body: { problems: [{ path: 'filter.queue' }] } });
  });

  test('lists no other queue', async () => {
    const { body } = await call('GET', '/v1/queues');
    expect((body['queues'] as { name: string }[]).map(({ name }) => name)).toEqual(['mine']);
  });

  test('does not get the names of other queues in page cursors', async () => {
    const only = { queues: ['mine', 'third'] };
    for (const name of ['a first', 'mine', 'other', 'third']) {
      await call(
        'PUT',
        `/v1/queues/${encodeURIComponent(name)}`,
        { weight: 1 },
        { queues: [name] },
      );
      const schedule = { cron: '0 2 * * *', time_zone: 'UTC', queue: name, type: 't', payload: 0 };
      const path = `/v1/schedules/of ${name}`;
      expect((await call('PUT', encodeURI(path), schedule, { queues: [name] })).status).toBe(200);
    }
    for (const [path, cursors] of [
      ['/v1/queues', ['mine', 'third', null]],
      ['/v1/schedules', ['of mine', 'of third', null]],
    ] as const) {
      let next = '';
      for (const expected of cursors) {
        const { body } = await call('GET', `${path}?limit=1${next}`, undefined, only);
        expect(body['next_cursor']).toBe(expected);
        next = `&cursor=${encodeURIComponent(expected ?? '')}`;
      }
    }
  });

  test('for no queue can use no queue', async () => {
    const none = { queues: [] };
    expect((await call('POST', '/v1/jobs', { ...JOB, queue: 'mine' }, none)).status).toBe(403);
    expect((await call('GET', '/v1/queues', undefined, none)).body['queues']).toEqual([]);
    expect((await call('GET', '/v1/jobs', undefined, none)).status).toBe(400);
  });
});

/** The same body, for the queue of the token. */
function mine(body: unknown): unknown {
  if (body === undefined) return undefined;
  return JSON.parse(
    JSON.stringify(body).replace('["mine","theirs"]', '["mine"]').replaceAll('theirs', 'mine'),
  );
}

test('a token sees only the holders of a shared limit that are in its queues', async () => {
  const { sql, pool } = app.database;
  const limits = [{ key_id: 'plan:', cost: 1 }];
  await pool.query(`insert into leasehold.limits (id, concurrency) values ('plan', 1)`);
  const holder = await addJob(app, 'holding');
  const lease = await claimInSql(sql, 'holding');
  const requests = [{ ...lease, step: '', limits }];
  await callRow(sql, 'acquire_limits', { requests, owner: lease.owner });
  const job = { ...newJob({ queue: 'in line' }), limits };
  await pool.query(`select leasehold.enqueue_batch($1, 'test')`, [JSON.stringify([job])]);

  const read = async (...queues: string[]) =>
    (await app.call('GET', `/v1/jobs/${job.id}`, { queues })).body;
  expect(await read('in line', 'holding')).toMatchObject({ line: { holders: [holder] } });
  const limited = await read('in line');
  expect(limited).toMatchObject({ line: { holders: [] } });
  expect(JSON.stringify(limited)).not.toContain(holder);
});
