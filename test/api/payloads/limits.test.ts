/** Each limit is the same on every way in, and what was accepted can be claimed and read. */
import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { defineJob, unchecked } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { useApp } from '../../support/app.ts';
import { addJob, claimJob, report } from '../support/pull.ts';
import { toPublishArgs } from '../../engine/outbox/support/outbox.ts';
import { callTool } from './support/call-tool.ts';

const MIB = 1024 * 1024;
const LARGEST_LAMBDA_RESPONSE = 6_291_556;

const app = await useApp();
const { pool } = app.database;

const any = defineJob({ type: 'any', schema: unchecked<object>() });
const jobs = leasehold({ jobs: [any], database: pool });

/** A value of this size as compact JSON. Postgres would count more: it adds spaces. */
function sized(bytes: number): object {
  const value = { list: [0, 0, { 'a": ': '\\', b: 'é, ' }], rest: '' };
  return { ...value, rest: 'x'.repeat(bytes - Buffer.byteLength(JSON.stringify(value))) };
}

function nested(levels: number): object {
  return JSON.parse('['.repeat(levels) + ']'.repeat(levels)) as object;
}

async function send(method: string, path: string, body: object): Promise<void> {
  const response = await app.call(method, path, { body });
  if (response.status >= 400) throw new Error(String(response.body['detail']));
}

const event = { aggregateType: 'order', aggregateId: '1', type: 'placed' };
const schedule = { cron: '0 3 1 1 *', time_zone: 'UTC', queue: 'any', type: 'any' };

const WAYS: [string, (payload: object) => Promise<unknown>][] = [
  ['enqueue', (payload) => jobs.enqueue(any, payload)],
  ['HTTP', (payload) => send('POST', '/v1/jobs', { type: 'any', payload })],
  ['a batch', (payload) => send('POST', '/v1/jobs/batch', { jobs: [{ type: 'any', payload }] })],
  ['a schedule', (payload) => send('PUT', '/v1/schedules/large', { ...schedule, payload })],
  [
    'MCP',
    async (payload) => {
      const result = await callTool(app, 'enqueue', { type: 'any', payload });
      if (result.isError === true) throw new Error(JSON.stringify(result));
    },
  ],
  [
    'SQL',
    (payload) =>
      pool.query(`select leasehold.enqueue($1, 'any', 'any', $2)`, [
        uuidv7(),
        JSON.stringify(payload),
      ]),
  ],
  [
    'a schedule in SQL',
    (payload) =>
      pool.query(`select leasehold.put_schedule($1, null, 'ada')`, [
        { ...schedule, name: 'sql', payload },
      ]),
  ],
  [
    'publish',
    (payload) =>
      jobs.transaction(pool, (tx) =>
        jobs.publish(...toPublishArgs({ ...event, payload: payload as never }, tx)),
      ),
  ],
  [
    'an event over HTTP',
    (payload) =>
      send('POST', '/v1/outbox/events', {
        aggregate_type: 'order',
        aggregate_id: '1',
        type: 'placed',
        payload,
      }),
  ],
];
const SLOW_WAYS = new Set(['a batch', 'a schedule', 'MCP', 'an event over HTTP']);

for (const [way, add] of WAYS)
  test(
    `${way} takes a payload of 1 MiB or 60 levels, and no more`,
    SLOW_WAYS.has(way) ? { tags: 'slow' } : {},
    async () => {
      await add(sized(MIB));
      await expect(add(sized(MIB + 1))).rejects.toThrow(/payload.*at most 1048576 bytes/);
      await add(nested(60));
      await expect(add(nested(61))).rejects.toThrow(/payload.*deeper than 60 levels/);
    },
  );

test('headers that your code may store can also be sent over HTTP', async () => {
  const headers = { 'X-Tenant': 'é'.repeat(1000) };
  await jobs.enqueue(any, {}, { headers });
  expect(await addJob(app, 'headers', { headers })).toBeDefined();
});

test('SQL keeps a result of up to 4 MiB, like every other way', async () => {
  const kept = [];
  for (const bytes of [4 * MIB, 4 * MIB + 1]) {
    await addJob(app, 'results');
    const { id, fencing_token: token } = await claimJob(app, 'results');
    await pool.query(`select leasehold.complete($1, 'route-tests', $2, $3)`, [
      id,
      token,
      sized(bytes),
    ]);
    kept.push((await app.call('GET', `/v1/jobs/${id}`)).body['result'] !== null);
  }
  expect(kept).toEqual([true, false]);
});

describe('the largest payloads', () => {
  /** Each escape doubles again when a response is wrapped in JSON. */
  const quotes = (bytes: number): string => '"'.repeat(bytes / 2 - 1);

  test(
    'can be claimed and read, in responses that AWS Lambda can send',
    { tags: 'slow' },
    async () => {
      const payloads = [quotes(MIB), quotes(MIB - 8), quotes(MIB)];
      for (const payload of payloads) await addJob(app, 'largest', { payload });
      const claimed: { id: string; payload: string }[] = [];
      while (claimed.length < payloads.length) {
        const { body } = await app.call('POST', '/v1/queues/largest/claims', {
          body: { limit: 9 },
        });
        expect(JSON.stringify(JSON.stringify(body)).length).toBeLessThan(LARGEST_LAMBDA_RESPONSE);
        claimed.push(...(body['jobs'] as typeof claimed));
      }
      expect(claimed.map(({ payload }, at) => payload === payloads[at])).toEqual([
        true,
        true,
        true,
      ]);
      const { body } = await app.call('GET', `/v1/jobs/${claimed[0]?.id}`);
      expect(body['payload'] === payloads[0]).toBe(true);
    },
  );
});

test('after 1,000 releases a job needs a person, and the last release is safe to repeat', async () => {
  await addJob(app, 'unwanted');
  const first = await claimJob(app, 'unwanted');
  await report(app, first, 'release');
  // The same as 998 more iterations, which would take seconds.
  await pool.query(
    'update leasehold.job_state set releases = releases + 998, fencing_token = fencing_token + 998 where job_id = $1',
    [first.id],
  );
  const last = await report(app, await claimJob(app, 'unwanted'), 'release');
  expect(last.body).toMatchObject({ outcome: 'queued' });
  const job = await claimJob(app, 'unwanted');
  expect((await report(app, job, 'release')).body).toEqual({ outcome: 'escalated' });
  expect((await report(app, job, 'release')).body).toEqual({ outcome: 'escalated' });
  expect((await app.call('GET', `/v1/jobs/${job.id}`)).body).toMatchObject({
    state: 'escalated',
    escalated: {
      error: { message: expect.stringContaining('released this job 1,000 times') as string },
    },
  });
});
