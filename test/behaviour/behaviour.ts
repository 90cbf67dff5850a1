/**
 * What a deployment promises on every platform. The same cases run in this process, in workerd and through Lambda
 * events.
 */
import { randomUUID } from 'node:crypto';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, test } from 'vitest';
import { startCaller } from './support/caller.ts';
import type { Caller } from './support/caller.ts';
import type { StartForm } from './support/form.ts';
import { startTarget } from './support/target.ts';
import type { Target } from './support/target.ts';

const REPORT = { queue: 'reports', type: 'report.csv', payload: { rows: [{ city: 'Oslo' }] } };

/** Declares the cases. Each platform calls this inside its own group. */
export function behaviour(start: StartForm): void {
  let target: Target;
  /** Runs the jobs that it is poked for, and sends no pokes itself. */
  let quiet: Caller;

  beforeAll(async () => {
    quiet = await startCaller(start, {
      LEASEHOLD_INSERT_POKES: 'off',
      LEASEHOLD_TIMED_WAKES: 'off',
      LEASEHOLD_PUSH_ALLOW_HTTP: 'on',
      LEASEHOLD_FETCH_ALLOWED_HOSTS: '127.0.0.1',
    });
  });
  afterAll(async () => {
    await quiet.form.close();
  });
  beforeEach(async () => {
    target = await startTarget();
  });
  afterEach(() => target.close());

  const call = (): Readonly<Record<string, unknown>> => ({
    queue: 'http',
    type: 'http.request',
    payload: { url: target.url, body: { order: 7 } },
  });

  describe('a job', () => {
    test('O.6 starts when it is added, runs and succeeds, as does the test job', async () => {
      const lively = await startCaller(start, {});
      try {
        const id = await lively.enqueue(REPORT);
        expect(await lively.reaches(id, 'succeeded')).toMatchObject({
          attempt: 1,
          result: { rows: 1, csv: 'city\r\nOslo\r\n' },
        });
        const testId = await lively.enqueue({ type: 'leasehold.test', payload: {} });
        expect(await lively.reaches(testId, 'succeeded')).toMatchObject({ result: { ok: true } });
      } finally {
        await lively.form.close();
      }
    });

    test('J.6 keeps the marks of its payload, and those of its result that fit', async () => {
      const payload_types = { at: 'Date' };
      const payload = { at: '2030-01-31T12:00:00.000Z' };
      const id = await quiet.enqueue({ type: 'marked', payload, payload_types });
      const claimed = await quiet.call('POST', '/v1/queues/marked/claims', { body: {} });
      expect(claimed.body).toMatchObject({ jobs: [{ id, payload, payload_types }] });
      const result = { ...payload, file: 'AP8B', name: '%' };
      const result_types = { ...payload_types, file: 'Uint8Array' };
      const body = {
        fencing_token: '1',
        result,
        result_types: { ...result_types, name: 'Uint8Array' },
      };
      await quiet.call('POST', `/v1/leases/${id}/complete`, { body });
      const job = await quiet.job(id);
      expect([job['result'], job['result_types']]).toEqual([result, result_types]);
    });

    test('H.3 that is short is claimed ahead, and runs once', async () => {
      const busy = await startCaller(start, {
        LEASEHOLD_INSERT_POKES: 'off',
        LEASEHOLD_TIMED_WAKES: 'off',
        LEASEHOLD_JOBS_PER_INVOCATION: '100',
      });
      try {
        const ids = [];
        for (let at = 0; at < 60; at += 1) ids.push(await busy.enqueue(REPORT));
        // A worker claims only during its first second.
        await expect
          .poll(async () => (await busy.poke('reports')).body['outcome'], { timeout: 20_000 })
          .toBe('empty');
        const jobs = [];
        for (const id of ids) jobs.push(await busy.reaches(id, 'succeeded'));
        expect(jobs).toMatchObject(ids.map(() => ({ attempt: 1, result: { rows: 1 } })));
        const attempts = jobs.flatMap(
          (job) => job['attempts'] as Record<'started_at' | 'ended_at', string>[],
        );
        // One worker holds two jobs at the same time only if it claims ahead.
        expect(
          attempts.some((one, at) => one.started_at < (attempts[at - 1]?.ended_at ?? '')),
        ).toBe(true);
      } finally {
        await busy.form.close();
      }
    });

    test('J.4 J.5 with a unique key is added once, and a debounced one runs with the last payload', async () => {
      const debounced = { ...REPORT, debounce_key: 'k', debounce_seconds: 3600 };
      const first = await quiet.enqueue({ ...debounced, unique_key: 'evt_1' });
      const payload = { rows: [{ city: 'Rome' }] };
      const last = await quiet.enqueue({ ...debounced, debounce_seconds: 0.05, payload });
      await expect
        .poll(async () => (await quiet.poke('reports')).body['outcome'])
        .toBe('succeeded');
      expect(await quiet.job(last)).toMatchObject({ result: { csv: 'city\r\nRome\r\n' } });
      const body = { ...REPORT, unique_key: 'evt_1' };
      const again = await quiet.call('POST', '/v1/jobs', { body });
      expect(again.body).toMatchObject({ id: first, outcome: 'duplicate' });
    });

    test('is retried with the same key after a temporary failure', async () => {
      await quiet.call('PUT', '/v1/queues/http', { body: { backoff_base_ms: 0 } });
      target.next.push(503);
      const id = await quiet.enqueue(call());
      expect((await quiet.poke('http')).body).toMatchObject({
        outcome: 'retrying',
        code: 'http_503',
      });
      expect((await quiet.poke('http')).body).toMatchObject({ outcome: 'succeeded', attempt: 2 });
      expect(target.keys).toEqual([id, id]);
      const { attempts } = await quiet.job(id);
      expect(attempts).toMatchObject([{ outcome: 'failed' }, { outcome: 'succeeded' }]);
    });

    test('is dead after a permanent failure, is listed, and can be retried unchanged', async () => {
      target.next.push(400);
      const id = await quiet.enqueue(call());
      expect((await quiet.poke('http')).body).toMatchObject({ outcome: 'dead', code: 'http_400' });
      const { body } = await quiet.call('GET', '/v1/dead-jobs?queue=http');
      expect(JSON.stringify(body)).toContain(id);

      const retried = await quiet.call('POST', '/v1/dead-jobs/retry', {
        body: { job_ids: [id], reason: 'the order exists now' },
      });
      expect(retried.status).toBe(200);
      expect((await quiet.poke('http')).body).toMatchObject({ outcome: 'succeeded', job_id: id });
      expect(target.keys).toEqual([id, id]);
      expect(await quiet.job(id)).toMatchObject({ state: 'succeeded' });
    });

    test('does not start before its time', async () => {
      const id = await quiet.enqueue({ ...REPORT, delay_seconds: 2 });
      expect((await quiet.poke('reports')).body).toMatchObject({ outcome: 'empty' });
      expect(await quiet.job(id)).toMatchObject({ state: 'pending', waiting_for: 'time' });
      await expect
        .poll(() => quiet.poke('reports').then(({ body }) => body['outcome']), { timeout: 10_000 })
        .toBe('succeeded');
    });

    test('never runs after it was cancelled', async () => {
      const id = await quiet.enqueue(call());
      expect((await quiet.call('POST', `/v1/jobs/${id}/cancel`, { body: {} })).status).toBe(200);
      expect((await quiet.poke('http')).body).toMatchObject({ outcome: 'empty' });
      expect(target.keys).toEqual([]);
    });

    test('exists once when it is added twice', async () => {
      const first = await quiet.enqueue(call());
      const { status } = await quiet.call('POST', '/v1/jobs', { body: { id: first, ...call() } });
      expect(status).toBe(200);
      const key = { 'idempotency-key': `"${randomUUID()}"` };
      const twice = [
        await quiet.call('POST', '/v1/jobs', { body: call(), headers: key }),
        await quiet.call('POST', '/v1/jobs', { body: call(), headers: key }),
      ];
      expect(twice[0]?.body['id']).toBe(twice[1]?.body['id']);
      await quiet.poke('http');
      await quiet.poke('http');
      expect((await quiet.poke('http')).body).toMatchObject({ outcome: 'empty' });
    });
  });

  describe('a queue', () => {
    test('gives out no jobs while it is paused', async () => {
      const id = await quiet.enqueue(REPORT);
      const reason = { body: { reason: 'looking' } };
      expect((await quiet.call('POST', '/v1/queues/reports/pause', reason)).status).toBe(200);
      expect((await quiet.poke('reports')).body).toMatchObject({ outcome: 'empty' });
      expect(await quiet.job(id)).toMatchObject({ state: 'pending', waiting_for: 'pause' });
      expect((await quiet.call('POST', '/v1/queues/reports/resume', reason)).status).toBe(200);
      expect((await quiet.poke('reports')).body).toMatchObject({
        outcome: 'succeeded',
        job_id: id,
      });
    });

    test('can be used by external workers over HTTP; an old token is refused', async () => {
      const id = await quiet.enqueue({ queue: 'for-agents', type: 'write', payload: { n: 1 } });
      const claimed = await quiet.call('POST', '/v1/queues/for-agents/claims', {
        body: { claim_id: randomUUID() },
      });
      const [lease] = claimed.body['jobs'] as readonly { id: string; fencing_token: string }[];
      expect(lease?.id).toBe(id);
      const report = { fencing_token: lease?.fencing_token };
      const beat = { body: { ...report, step: 1 } };
      expect((await quiet.call('POST', `/v1/leases/${id}/heartbeat`, beat)).body).toMatchObject({
        outcome: 'held',
      });
      const done = { body: { ...report, result: { words: 7 } } };
      expect((await quiet.call('POST', `/v1/leases/${id}/complete`, done)).status).toBe(200);
      const old = { body: { fencing_token: '99' } };
      expect((await quiet.call('POST', `/v1/leases/${id}/complete`, old)).body).toMatchObject({
        status: 409,
        code: 'lease_lost',
      });
      expect(await quiet.job(id)).toMatchObject({ state: 'succeeded', result: { words: 7 } });
    });

    test('can be used by an agent with the tools of its protocol', async () => {
      const tool = async (
        name: string,
        args: Readonly<Record<string, unknown>>,
      ): Promise<Readonly<Record<string, unknown>>> => {
        const params = { name, arguments: args };
        const { status, body } = await quiet.call('POST', '/mcp', {
          body: { jsonrpc: '2.0', id: 1, method: 'tools/call', params },
        });
        expect(status).toBe(200);
        const { structuredContent } = body['result'] as {
          readonly structuredContent: Readonly<Record<string, unknown>>;
        };
        return structuredContent;
      };
      const id = await quiet.enqueue({ queue: 'for-agents', type: 'write', payload: 'é 🎈' });
      const { job } = await tool('claim', { queues: ['for-agents'] });
      expect(job).toMatchObject({ id, payload: 'é 🎈' });
      const { fencing_token: fencingToken } = job as { readonly fencing_token: string };
      const lease = { job_id: id, fencing_token: fencingToken };
      expect(await tool('heartbeat', { ...lease, progress: 'half way' })).toMatchObject({
        outcome: 'held',
      });
      expect(await tool('complete', { ...lease, result: 1 })).toMatchObject({
        outcome: 'succeeded',
      });
      expect(await quiet.job(id)).toMatchObject({ state: 'succeeded', result: 1 });
    });

    test('is emptied by the scheduled trigger alone', async () => {
      const ids = [
        await quiet.enqueue(REPORT),
        await quiet.enqueue(REPORT),
        await quiet.enqueue(REPORT),
      ];
      await quiet.form.drain();
      for (const id of ids) {
        expect(await quiet.reaches(id, 'succeeded')).toMatchObject({ attempt: 1 });
      }
    });
  });

  describe('a caller', () => {
    const calls: [string, string, unknown][] = [
      ['GET', '/v1/jobs', undefined],
      ['POST', '/v1/work', { queue: 'reports' }],
    ];

    test.each(calls)('without a token is refused: %s %s', async (method, path, body) => {
      const reply = await quiet.call(method, path, { body, scopes: null });
      expect(reply.body).toMatchObject({ status: 401, code: 'unauthenticated' });
    });

    test.each(calls)(
      'with a token of another scope is refused: %s %s',
      async (method, path, body) => {
        const reply = await quiet.call(method, path, { body, scopes: ['enqueue'] });
        expect(reply.body).toMatchObject({ status: 403, code: 'forbidden' });
      },
    );

    test('can read the health route without a token', async () => {
      const { status, body } = await quiet.call('GET', '/v1/health', { scopes: null });
      expect([status, body]).toEqual([200, { status: 'ok' }]);
    });
  });

  describe('an error', () => {
    test.each<[string, string, string, unknown, number, string]>([
      ['bad JSON', 'POST', '/v1/jobs', '{bad', 400, 'invalid_json'],
      ['a rule broken', 'POST', '/v1/jobs', { ...REPORT, max_attempts: 0 }, 400, 'invalid_request'],
      ['no such path', 'GET', '/v1/nothing', undefined, 404, 'not_found'],
      ['no such method', 'DELETE', '/v1/jobs', undefined, 405, 'method_not_allowed'],
      [
        'a body too large',
        'POST',
        '/v1/jobs',
        'x'.repeat(4 * 1024 * 1024 + 1),
        413,
        'body_too_large',
      ],
    ])('for %s is a problem document', async (_name, method, path, body, status, code) => {
      const reply = await quiet.call(method, path, body === undefined ? {} : { body });
      expect(reply.status).toBe(status);
      expect(reply.body).toMatchObject({ status, code });
      expect(reply.headers.get('content-type')).toBe('application/problem+json');
      expect(reply.headers.get('x-request-id')).toBe(reply.body['request_id']);
    });
  });
}
