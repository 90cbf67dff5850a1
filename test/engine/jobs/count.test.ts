/** `jobs.count` and `GET /v1/jobs/count`. `states.test.ts` counts a job in each state. */
import { beforeEach, describe, expect, test, vi } from 'vitest';

import { defineJob, unchecked } from '../../../functions/package/index.ts';
import { callValue } from '../../../shared/database/call-sql.ts';
import { useApp } from '../../support/app.ts';
import { advanceClock } from '../../support/clock.ts';
import { withJobs } from '../../support/with-jobs.ts';

const run = () => undefined;
const mail = defineJob({ type: 'mail', schema: unchecked(), schemaVersions: [1, 2], run });
const sms = defineJob({ type: 'sms', run });
const push = defineJob({ type: 'push', run });
const { app, jobs, work } = withJobs(await useApp({ jobs: [mail, sms, push] }));
const { pool, sql } = app.database;
const overHttp = (query: string, options = {}) =>
  app.call('GET', `/v1/jobs/count?${query}`, options);

describe('a few jobs', () => {
  const tags = ['march'];
  beforeEach(async () => {
    await jobs.enqueue(mail, { to: 'ada' }, { tags, orderingKey: 'k' });
    await work('mail');
    await jobs.cancel(await jobs.enqueue(mail, { to: 'bob' }, { tags }));
    await app.call('POST', '/v1/jobs', { body: { type: 'mail', payload: {}, schema_version: 1 } });
    await jobs.enqueue([sms.job(undefined, { tags, delay: '1 h' }), push.job(undefined, { tags })]);
    await advanceClock(pool, '1 s');
  });

  test('are counted by their tag, in one statement', async () => {
    const query = vi.spyOn(app.http.sql, 'query');
    const counts = { succeeded: 1, cancelled: 1, scheduled: 1, queued: 1, total: 4, capped: false };
    expect(await jobs.count({ tag: 'march' })).toMatchObject(counts);
    expect(query).toHaveBeenCalledOnce();
    expect((await overHttp('tag=march')).body).toMatchObject(counts);
  });

  test.each([
    [{ type: mail }, 'type=mail', 3],
    [{ tag: 'march', queue: sms }, 'tag=march&queue=sms', 1],
    [{ tag: 'march', type: mail }, 'tag=march&type=mail', 2],
    [{ tag: 'march', state: ['queued', 'succeeded'] }, 'tag=march&state=queued,succeeded', 2],
    [{ type: mail, schemaVersion: 1 }, 'type=mail&schema_version=1', 1],
    [{ schemaVersion: 2 }, 'schema_version=2', 2],
    [{ orderingKey: 'k' }, 'ordering_key=k', 1],
    [{ search: 'to:bob' }, 'search=to:bob', 1],
    [{ tag: 'march', until: new Date(0) }, 'tag=march&until=1970-01-01T00:00:00Z', 0],
    [{ tag: 'april' }, 'tag=april', 0],
  ] as const)('are counted as they are listed: %$ %s', async (filter, query, total) => {
    expect(await jobs.count(filter)).toMatchObject({ total, capped: false });
    expect((await overHttp(query)).body).toMatchObject({ total, capped: false });
    expect((await jobs.list(filter)).jobs).toHaveLength(total);
    expect((await app.call('GET', `/v1/jobs?${query}`)).body['jobs']).toHaveLength(total);
  });

  test('are cancelled only in the schema version of the filter', async () => {
    await jobs.enqueue(mail, {});
    expect((await jobs.cancelMany({ where: { type: mail, schemaVersion: 1 } })).count).toBe(1);
    expect(await jobs.count({ schemaVersion: 2 })).toMatchObject({ cancelled: 1, total: 3 });
  });

  test('are counted only in the queues of a token', async () => {
    const token = { queues: ['sms', 'mail'], scope: 'read' };
    expect((await overHttp('tag=march', token)).body).toMatchObject({ total: 3, queued: 0 });
    expect((await overHttp('', token)).body).toMatchObject({ total: 4 });
    expect((await overHttp('queue=sms', token)).body).toMatchObject({ total: 1 });
    expect((await overHttp('queue=push', token)).status).toBe(403);
  });
});

test('a missing or unknown field is an error, and never counts all jobs', async () => {
  await expect(jobs.count({ tag: undefined } as never)).rejects.toThrow('"tag" is undefined');
  await expect(jobs.count({ tags: ['a'] } as never)).rejects.toThrow('tags');
  await expect(jobs.count({ search: ' ' })).rejects.toThrow('at least one word');
  await expect(jobs.count({ schemaVersion: 0 })).rejects.toThrow('schemaVersion');
  expect((await overHttp('limit=1')).status).toBe(400);
});

test(
  'a count is exact up to 100,000 jobs, and then says so',
  { tags: 'slow', timeout: 300_000 },
  async () => {
    const add = (count: number, tag: string) =>
      pool.query(
        `select count(*) from leasehold.enqueue_batch((
        select jsonb_agg(jsonb_build_object(
          'id', leasehold.new_job_id(), 'queue', 'sms', 'type', 'sms', 'tags', array['all', $2]
        )) from generate_series(1, $1::int)
      ), 'test')`,
        [count, tag],
      );
    const count = (filter: object) => callValue(sql, 'count_jobs', { filter });
    await add(10_001, 'some');
    await add(89_999, 'rest');
    expect(await count({ tag: 'all' })).toMatchObject({ total: 100_000, capped: false });
    expect(await count({ tag: 'some', type: 'sms' })).toMatchObject({
      total: 10_001,
      capped: false,
    });
    await add(1, 'rest');
    for (const filter of [{ tag: 'all' }, { type: 'sms' }])
      expect(await count(filter)).toMatchObject({ total: 100_000, capped: true });
  },
);
