import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { append } from '../../engine/outbox/support/outbox.ts';
import { useApp } from '../../support/app.ts';
import { eventTypes } from '../../support/sql/lease-core.ts';
import { startJob } from '../support/steps.ts';

/** Only quotes: each takes twice the space in JSON. */
const LARGE = '"'.repeat(120_000);
/** The largest answer of an AWS Lambda function. It is below the limit of the database endpoint. */
const MAX_LAMBDA_ANSWER_BYTES = 6_291_556;

const app = await useApp();

/** The size of an answer on AWS Lambda, which returns the body as text inside JSON. */
function bytesOnLambda(body: unknown): number {
  return Buffer.byteLength(JSON.stringify(JSON.stringify(body)));
}

describe('large answers', () => {
  test('the size is counted as JSON text inside JSON', async () => {
    const payload = { text: '"\\ é\n', list: [1, null, true] };
    const { rows } = await app.database.pool.query<{ payload: string; bytes: number; max: number }>(
      `select p::text as payload, leasehold.response_bytes(p) as bytes, leasehold.response_limit() as max
       from (select $1::jsonb) x (p)`,
      [JSON.stringify(payload)],
    );
    const [row] = rows;
    expect(row?.bytes).toBe(Buffer.byteLength(JSON.stringify(row?.payload)));
    expect(row?.max).toBeLessThan(MAX_LAMBDA_ANSWER_BYTES);
  });

  test(
    'a job with many large steps can be read, with the newest results',
    { tags: 'slow' },
    async () => {
      const job = await startJob(app, 'steps', { payload: LARGE });
      const result = LARGE.slice(0, 30_000);
      for (let at = 0; at < 30; at += 1) await job.save(`step-${at}`, result);
      const body = await job.read();
      expect(bytesOnLambda(body)).toBeLessThan(MAX_LAMBDA_ANSWER_BYTES);
      expect(body.steps).toHaveLength(30);
      expect(body.steps[0]).toMatchObject({ result_json: null, result_left_out: true });
      expect(body.steps.at(-1)?.result_json).toBe(JSON.stringify(result));
    },
  );

  test('large results hide neither small ones nor what an open wait needs', async () => {
    const job = await startJob(app, 'large-steps');
    const { id } = await job.read();
    await job.save('small', 1);
    const options = { question: 'Ship it?'.repeat(400), choices: ['yes'] };
    const lease = 'job_id, owner, fencing_token';
    const run = (call: string, ...values: unknown[]) =>
      app.database.pool.query(
        `select leasehold.${call} from leasehold.job_state where job_id = $1`,
        [id, ...values],
      );
    const save = (name: string, bytes: number) =>
      run(`save_step(${lease}, $2, 'done', to_json(repeat('x', $3))::text)`, name, bytes);
    await run(
      `wait(${lease}, $2, false)`,
      JSON.stringify([{ name: 'ask', kind: 'question', options }]),
    );
    await save('huge', 4_000_000);
    expect((await job.read()).steps).toMatchObject([
      { result_json: '1' },
      { options },
      { result_left_out: true },
    ]);
    await save('nearly all the room', 1_048_000);
    expect((await job.read()).steps[1]).toMatchObject({ options });
  });

  test(
    'an answer that is still too large is an error, not an outage, and is not retried',
    { tags: 'slow' },
    async () => {
      const before = app.http.endpoint.requests;
      const query = app.http.sql.query(`select repeat('x', 11 * 1024 * 1024) as large`, []);
      await expect(query).rejects.toMatchObject({
        code: 'response_too_large',
        retryAfterSeconds: undefined,
      });
      expect(app.http.endpoint.requests - before).toBe(1);
    },
  );
});

/** Adds jobs with large payloads, in batches that fit into a request. */
async function addLargeJobs(queue: string, count: number): Promise<string[]> {
  const ids = Array.from({ length: count }, () => uuidv7());
  for (let from = 0; from < count; from += 15) {
    const jobs = ids.slice(from, from + 15).map((id) => ({ id, queue, type: 't', payload: LARGE }));
    const { status } = await app.call('POST', '/v1/jobs/batch', { body: { jobs } });
    expect(status).toBe(201);
  }
  return ids;
}

describe('answers of several megabytes', { tags: 'slow' }, () => {
  test('a claim of many large jobs returns as many as fit, and the next claim returns more', async () => {
    const ids = await addLargeJobs('large', 24);
    const taken: string[] = [];
    let claims = 0;
    for (;;) {
      const { status, body } = await app.call('POST', '/v1/queues/large/claims', {
        body: { limit: 24, lease_seconds: 600 },
      });
      expect(status).toBe(200);
      expect(bytesOnLambda(body)).toBeLessThan(MAX_LAMBDA_ANSWER_BYTES);
      const jobs = body['jobs'] as readonly { id: string; attempt: number }[];
      if (jobs.length === 0) break;
      claims += 1;
      taken.push(...jobs.map(({ id }) => id));
    }
    expect(taken).toEqual(ids);
    expect(claims).toBeGreaterThan(1);
    // The jobs that did not fit were not changed.
    expect(await eventTypes(app.database.pool, ids.at(-1) ?? '')).toEqual(['created', 'claimed']);
  });

  test('the events of an aggregate and the event feed come in pages that fit', async () => {
    const ids = Array.from({ length: 24 }, () => uuidv7());
    for (const id of ids) {
      const event = { id, aggregateType: 'order', aggregateId: '1', type: 't', payload: LARGE };
      await append(app.database.sql, event);
    }
    interface Place {
      readonly version: number;
      readonly cursor: string | null;
    }
    const pages = [
      ({ version }: Place) =>
        `/v1/outbox/aggregates/order/1/events?limit=200&after_version=${version}`,
      ({ cursor }: Place) =>
        `/v1/outbox/feed?limit=200${cursor === null ? '' : `&cursor=${cursor}`}`,
    ];
    for (const pathAfter of pages) {
      const read: unknown[] = [];
      let place: Place = { version: 0, cursor: null };
      // A page of the feed can be empty while an older transaction of the server is open.
      while (read.length < ids.length) {
        const { status, body } = await app.call('GET', pathAfter(place));
        expect(status).toBe(200);
        expect(bytesOnLambda(body)).toBeLessThan(MAX_LAMBDA_ANSWER_BYTES);
        const events = body['events'] as readonly { id: string; version: number }[];
        read.push(...events.map(({ id }) => id));
        const cursor = (body['next_cursor'] ?? null) as string | null;
        place = { version: events.at(-1)?.version ?? place.version, cursor };
      }
      expect(read).toEqual(ids);
    }
  });

  test('a payload that would grow too large in the database is refused', async () => {
    // 1e308 takes 309 digits as text in the database.
    const payload = Array.from({ length: 30_000 }, () => 1e308);
    const body = { queue: 'grown', type: 't', payload };
    const job = await app.call('POST', '/v1/jobs', { body });
    expect(job.status).toBe(400);
    expect(job.body).toMatchObject({ code: 'invalid_request' });
    expect(JSON.stringify(job.body['problems'])).toContain('payload');
    const event = { aggregate_type: 'order', aggregate_id: '2', type: 't', payload };
    expect((await app.call('POST', '/v1/outbox/events', { body: event })).status).toBe(400);
  });
});
