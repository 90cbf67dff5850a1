/** Responses of several megabytes. */
import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { append } from '../../engine/outbox/support/outbox.ts';
import { eventTypes } from '../../support/sql/lease-core.ts';
import { useApp } from '../../support/app.ts';

/** Only quotes: each takes twice the space in JSON. */
const LARGE = '"'.repeat(120_000);
/** The largest answer of an AWS Lambda function. It is below the limit of the database endpoint. */
const MAX_LAMBDA_ANSWER_BYTES = 6_291_556;

const app = await useApp();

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

/** The size of an answer on AWS Lambda, which returns the body as text inside JSON. */
function bytesOnLambda(body: unknown): number {
  return Buffer.byteLength(JSON.stringify(JSON.stringify(body)));
}

describe('large answers', () => {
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
