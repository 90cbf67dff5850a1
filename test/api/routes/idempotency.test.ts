import { beforeEach, describe, expect, test } from 'vitest';

import { IDEMPOTENCY_KEY_RULE } from '../../../functions/http/idempotency.ts';
import type { HttpDeps } from '../../../functions/http/route.ts';
import { callRow, callValue } from '../../../shared/database/call-sql.ts';
import { LeaseholdError } from '../../../shared/lib/errors.ts';
import type { Sql } from '../../../shared/lib/ports.ts';
import { webIds } from '../../../shared/lib/web-ports.ts';
import { advanceClock, advanceClockTo } from '../../support/clock.ts';
import { useApp } from '../../support/app.ts';
import type { Answer, CallOptions } from '../../support/app.ts';
import { addDeadJob, addJob, claimJob, readJob } from '../support/pull.ts';
import type { PulledJob } from '../support/pull.ts';

const app = await useApp();

const JOB = { queue: 'orders', type: 'order.bill', payload: { order: 17 } };

function send(key: string, body: unknown = JOB, deps?: HttpDeps): Promise<Answer> {
  return app
    .request('POST', '/v1/jobs', { body, headers: { 'idempotency-key': key } })
    .then((request) => app.callApp(deps === undefined ? {} : { deps }, request));
}

/** The real app, but calls of one routine fail: before they run, or after their commit. */
function failingDeps(routine: string, when: 'before' | 'after', times = 1): HttpDeps {
  let left = times;
  const sql: Sql = {
    query: async (text, values, options) => {
      const meant = text.includes(`leasehold.${routine}(`) && left > 0;
      if (meant) left -= 1;
      if (meant && when === 'before') throw databaseUnavailable();
      const rows = await app.http.sql.query<never>(text, values, options);
      if (meant) throw databaseUnavailable();
      return rows;
    },
  };
  return app.deps({ sql });
}

const databaseUnavailable = (): LeaseholdError =>
  new LeaseholdError('database_unavailable', 'Cut off.', { retryAfterSeconds: 1 });

async function jobsOf(queue: string): Promise<string[]> {
  const { rows } = await app.database.pool.query<{ id: string }>(
    'select id from leasehold.jobs where queue = $1',
    [queue],
  );
  return rows.map(({ id }) => id);
}

describe('an Idempotency-Key', () => {
  test('replays the first answer for a second request, byte for byte', async () => {
    const body = { ...JOB, queue: 'replay' };
    const longest = 'k'.repeat(255);
    const first = await send(longest, body);
    const again = await send(`"${longest}"`, body);
    expect([first.status, again.status]).toEqual([201, 201]);
    expect(again.body).toEqual(first.body);
    expect(again.headers.get('location')).toBe(first.headers.get('location'));
    expect(again.headers.get('content-type')).toBe(first.headers.get('content-type'));
    expect([first, again].map(({ headers }) => headers.get('idempotency-replayed'))).toEqual([
      null,
      'true',
    ]);
    expect(await jobsOf('replay')).toEqual([first.body['id']]);
  });

  test.each([
    ['another body', JOB, { ...JOB, payload: { order: 18 } }],
    [
      'the same body with other white space',
      '{"queue":"q","type":"t","payload":1}',
      '{"queue":"q","type":"t", "payload":1}',
    ],
  ])('with %s is 422', async (name, one, other) => {
    await send(name, one);
    expect(await send(name, other)).toMatchObject({
      status: 422,
      body: { code: 'idempotency_key_reused', problems: [{ path: 'Idempotency-Key' }] },
    });
  });

  test('on another path is 422', async () => {
    const headers = { 'idempotency-key': 'path' };
    for (const queue of ['p1', 'p2']) await addJob(app, queue);
    await app.call('POST', '/v1/queues/p1/pause', { headers });
    expect((await app.call('POST', '/v1/queues/p2/pause', { headers })).status).toBe(422);
  });

  test('with a token for other queues is 422, and does not show the first answer', async () => {
    await addJob(app, 'guarded', { payload: 'secret' });
    const claim = (queues?: readonly string[]): Promise<Answer> =>
      app.call('POST', '/v1/queues/guarded/claims', {
        headers: { 'idempotency-key': 'guarded' },
        ...(queues === undefined ? {} : { queues }),
      });
    expect((await claim(['guarded', 'b'])).body['jobs']).toHaveLength(1);
    expect((await claim(['b', 'guarded'])).headers.get('idempotency-replayed')).toBe('true');
    for (const queues of [['other'], [], undefined]) {
      const refused = await claim(queues);
      expect(refused.status).toBe(422);
      expect(JSON.stringify(refused.body)).not.toContain('secret');
    }
  });

  test('of another actor is a different key', async () => {
    const headers = { 'idempotency-key': 'shared' };
    const body = { ...JOB, queue: 'actors' };
    const one = await app.call('POST', '/v1/jobs', { body, headers, actor: 'one' });
    const two = await app.call('POST', '/v1/jobs', { body, headers, actor: 'two' });
    expect([one.status, two.status]).toEqual([201, 201]);
    expect(two.body['id']).not.toBe(one.body['id']);
  });

  test('that two actors use replays to each only its own response', async () => {
    for (const payload of ['for one', 'for two']) await addJob(app, 'shared', { payload });
    const headers = { 'idempotency-key': 'shared' };
    const claim = async (actor: string) =>
      (await app.call('POST', '/v1/queues/shared/claims', { headers, actor })).body;
    const first = [await claim('one'), await claim('two')];
    expect(first).toMatchObject([
      { jobs: [{ payload: 'for one' }] },
      { jobs: [{ payload: 'for two' }] },
    ]);
    expect([await claim('one'), await claim('two')]).toEqual(first);
  });

  test('replays nothing to a token of the same actor that may see less', async () => {
    const call = { body: JOB, headers: { 'idempotency-key': 'scopes' } };
    expect((await app.call('POST', '/v1/jobs', call)).status).toBe(201);
    expect((await app.call('POST', '/v1/jobs', { ...call, scope: 'enqueue' })).status).toBe(422);
    expect((await app.call('POST', '/v1/jobs', { ...call, scope: 'read' })).status).toBe(403);
  });

  test.each(['', 'k'.repeat(256), '"open', 'a\u00e9'])(
    'that is invalid is 400: %j',
    async (key) => {
      const refused = await send(key, { ...JOB, queue: 'bad-key' });
      expect(refused).toMatchObject({
        status: 400,
        body: { problems: [{ path: 'Idempotency-Key', message: IDEMPOTENCY_KEY_RULE }] },
      });
      expect(await jobsOf('bad-key')).toEqual([]);
    },
  );

  test('replays an error too', async () => {
    const first = await send('refused', { ...JOB, max_attempts: 0 });
    const again = await send('refused', { ...JOB, max_attempts: 0 });
    expect(first.status).toBe(400);
    expect(again.body).toEqual(first.body);
    expect(again.headers.get('idempotency-replayed')).toBe('true');
    expect(again.headers.get('content-type')).toBe('application/problem+json');
  });

  test('is not stored for a call without permission, or for a missing job', async () => {
    const count = async (): Promise<number> => {
      const { rows } = await app.database.pool.query<{ count: number }>(
        'select count(*)::int as count from leasehold.idempotency_keys',
      );
      return rows[0]?.count ?? -1;
    };
    const before = await count();
    const refused = async (path: string, options: CallOptions): Promise<number> =>
      (await app.call('POST', path, { ...options, headers: { 'idempotency-key': 'may-not' } }))
        .status;
    const missing = '/v1/queues/unknown/pause';
    expect(await refused('/v1/jobs', { body: JOB, scope: null })).toBe(401);
    expect(await refused('/v1/jobs', { body: JOB, scope: 'read' })).toBe(403);
    expect(await refused('/v1/jobs', { body: JOB, queues: ['others'] })).toBe(403);
    expect(await refused(missing, {})).toBe(404);
    expect(await count()).toBe(before);
    // With the right permission, the same request is carried out.
    expect(await refused('/v1/jobs', { body: JOB })).toBe(201);
    expect(await count()).toBe(before + 1);
  });

  test('retries a dead job once', async () => {
    const id = await addDeadJob(app, 'resolved-once');
    const retry = (): Promise<Answer> =>
      app.call('POST', '/v1/jobs/retry', {
        body: { jobs: [id], reason: 'r' },
        headers: { 'idempotency-key': 'retry-1' },
      });
    const { body } = await retry();
    expect(body).toMatchObject({ count: 1 });
    expect((await retry()).body).toEqual(body);
    expect(await readJob(app, id)).toMatchObject({ manual_retries: 1 });
  });

  test('returns the same lease for a repeated claim', async () => {
    await addJob(app, 'claimed-once');
    await addJob(app, 'claimed-once');
    const claim = async (): Promise<unknown> =>
      (
        await app.call('POST', '/v1/queues/claimed-once/claims', {
          headers: { 'idempotency-key': 'claim-1' },
        })
      ).body;
    expect(await claim()).toEqual(await claim());
    expect((await claimJob(app, 'claimed-once')).fencing_token).toBe('1');
  });

  test.each([
    [3, 'true'],
    [4, null],
  ])('stores an answer of up to 1 MiB: %i jobs of 256 KiB', async (limit, replayed) => {
    const queue = `large ${limit}`;
    const payload = 'x'.repeat(256 * 1024 - 2);
    for (let at = 0; at <= limit; at += 1) await addJob(app, queue, { payload });
    const claim = async (): Promise<Answer> =>
      await app.call('POST', `/v1/queues/${encodeURIComponent(queue)}/claims`, {
        body: { limit },
        headers: { 'idempotency-key': queue },
      });
    const leases = ({ body }: Answer): string[] =>
      (body['jobs'] as PulledJob[]).map(({ id, fencing_token: token }) => `${id} ${token}`);
    const [first, again] = [await claim(), await claim()];
    expect(leases(first)).toHaveLength(limit);
    expect(new Set(leases(again))).toEqual(new Set(leases(first)));
    expect(again.headers.get('idempotency-replayed')).toBe(replayed);
  });

  test('is ignored for a poke', async () => {
    const headers = { 'idempotency-key': 'poke-1' };
    for (const queue of ['a', 'b']) {
      const { status, headers: answered } = await app.call('POST', '/v1/work', {
        body: { queue },
        headers,
      });
      expect([status, answered.get('idempotency-replayed')]).toEqual([200, null]);
    }
  });
});

describe.each([
  ['another actor', { actor: 'two', key: 'a' }],
  ['another key', { actor: 'one', key: 'b' }],
])('beside a request of %s', (_, other) => {
  const { sql, pool } = app.database;
  const own = { actor: 'one', key: 'a' };
  const begin = (request: typeof own) =>
    callRow(sql, 'begin_request', { ...request, fingerprint: 'same', seed: webIds.uuidv7() });
  beforeEach(async () => {
    for (const request of [other, own]) await begin(request);
  });

  test.each([
    [201, 'replay'],
    [403, 'new'],
    [null, 'new'],
  ])('the status %s ends only its own request', async (status, outcome) => {
    await callRow(sql, 'end_request', { ...own, status, body: 'secret' });
    await advanceClock(pool, '1 s');
    expect(await begin(other)).toMatchObject({ outcome: 'in_flight', body: null });
    expect(await begin(own)).toMatchObject({ outcome });
  });

  test('a repeat takes over only its own key, seed and plan', async () => {
    await advanceClock(pool, '61 s');
    const [first, second] = [await begin(own), await begin(other)];
    expect([first.outcome, second.outcome]).toEqual(['new', 'new']);
    expect(first.seed).not.toBe(second.seed);
    await callValue(sql, 'plan_request', { ...own, plan: ['own'] });
    expect(await callValue(sql, 'plan_request', { ...other, plan: ['other'] })).toEqual(['other']);
    expect(await callValue(sql, 'plan_request', { ...own, plan: ['later'] })).toEqual(['own']);
  });
});

describe('a request that breaks off', () => {
  test('after its commit: three parallel retries get the same job', async () => {
    const body = { ...JOB, queue: 'cut-after' };
    expect((await send('cut-after', body, failingDeps('enqueue_batch', 'after'))).status).toBe(503);
    const [id] = await jobsOf('cut-after');
    const retries = await Promise.all([1, 2, 3].map(() => untilAnswered('cut-after', body)));
    expect(retries.map((answer) => answer.body['id'])).toEqual([id, id, id]);
    expect(await jobsOf('cut-after')).toEqual([id]);
    expect((await send('cut-after', { ...body, payload: 2 })).status).toBe(422);
  });

  test('before its answer was stored: retries wait, then get the same job', async () => {
    const body = { ...JOB, queue: 'killed' };
    await send('killed', body, failingDeps('end_request', 'before'));
    const [id] = await jobsOf('killed');
    const early = await send('killed', body);
    expect(early).toMatchObject({ status: 409, body: { code: 'idempotency_key_in_flight' } });
    expect(early.headers.get('retry-after')).not.toBeNull();
    await advanceClockTo(
      app.database.pool,
      `select claimed_until from leasehold.idempotency_keys where key = leasehold.request_key('killed')`,
    );
    const retries = await Promise.all([1, 2, 3].map(() => untilAnswered('killed', body)));
    expect(retries.map((answer) => answer.body['id'])).toEqual([id, id, id]);
    expect(await jobsOf('killed')).toEqual([id]);
  });

  test('a repeated batch returns the same jobs in the same order', async () => {
    const job = { ...JOB, queue: 'cut-batch' };
    const body = { jobs: Array.from({ length: 50 }, (_, n) => ({ ...job, payload: n })) };
    const post = async (deps?: HttpDeps): Promise<Answer> =>
      await app.callApp(
        deps === undefined ? {} : { deps },
        await app.request('POST', '/v1/jobs/batch', {
          body,
          headers: { 'idempotency-key': 'cut-batch' },
        }),
      );
    await post(failingDeps('enqueue_batch', 'after'));
    const again = await post();
    expect(again.status).toBe(200);
    const jobs = again.body['jobs'] as { id: string; outcome: string }[];
    expect(new Set(jobs.map(({ outcome }) => outcome))).toEqual(new Set(['exists']));
    expect((await jobsOf('cut-batch')).toSorted()).toEqual(jobs.map(({ id }) => id));
  });

  test('a repeated key still reports the duplicate after the first job has ended; without the key, the job is added', async () => {
    const body = { ...JOB, queue: 'once', dedup_key: 'K' };
    const first = (await send('the live one', body)).body['id'];
    const repeated = { ...body, id: webIds.uuidv7() };
    const answered = await send('the duplicate', repeated);
    expect(answered).toMatchObject({ status: 200, body: { outcome: 'duplicate', id: first } });
    expect(
      (await app.call('POST', '/v1/jobs/cancel', { body: { job: String(first) } })).status,
    ).toBe(200);
    expect((await send('the duplicate', repeated)).body).toEqual(answered.body);
    expect(await app.call('POST', '/v1/jobs', { body: repeated })).toMatchObject({
      status: 201,
      body: { id: repeated.id },
    });
  });

  test('an error of the service frees the key', async () => {
    const body = { ...JOB, queue: 'freed' };
    expect((await send('freed', body, failingDeps('enqueue_batch', 'before'))).status).toBe(503);
    expect((await send('freed', body)).status).toBe(201);
  });

  test('a lost answer of the database is retried, unseen by the caller', async () => {
    const body = { ...JOB, queue: 'lost' };
    app.http.endpoint.faults.next({ kind: 'drop_after_commit' }, { match: /begin_request/ });
    app.http.endpoint.faults.next({ kind: 'drop_after_commit' }, { match: /enqueue_batch/ });
    app.http.endpoint.faults.next({ kind: 'drop_after_commit' }, { match: /end_request/ });
    const { body: stored } = await send('lost', body);
    expect(await jobsOf('lost')).toEqual([stored['id']]);
  });
});

/** Repeats the request while the answer is 409, as a client does. */
async function untilAnswered(key: string, body: unknown): Promise<Answer> {
  for (;;) {
    const answer = await send(key, body);
    if (answer.body['code'] !== 'idempotency_key_in_flight') return answer;
  }
}
