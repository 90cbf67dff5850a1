/** `jobs.schedules.run` and `POST /v1/schedules/{name}/run`. */
import { uuidv7 } from 'uuidv7';
import { beforeEach, expect, test } from 'vitest';
import { z } from 'zod';

import { defineJob } from '../../../functions/package/index.ts';
import type { Job } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { callRow } from '../../../shared/database/call-sql.ts';
import { useApp } from '../../support/app.ts';
import { advanceAllClocks, NO_GRACE } from '../../support/clock.ts';
import { RecordingLog } from '../../support/recording-log.ts';

let billed: (Date | undefined)[];
const bill = defineJob({
  type: 'bill',
  schema: z.object({ tenant: z.string(), run: z.string().default(() => crypto.randomUUID()) }),
  tags: ({ tenant }) => [`tenant:${tenant}`],
  uniqueKey: ({ tenant }) => tenant,
  maxAttempts: 4,
  run: ({ scheduledAt }) => void billed.push(scheduledAt),
});
const secret = defineJob({ type: 'secret', internal: true, run: () => undefined });

const app = await useApp({ jobs: [bill, secret] });
const { pool, sql } = app.database;
const deploy = (list: Job[] = [bill, secret], name = 'shop') =>
  leasehold({ ...NO_GRACE, name, jobs: list, database: pool, logger: new RecordingLog() });
const DAILY = { cron: '0 6 * * *', payload: { tenant: 'acme' } };
const at = new Date('2020-01-01T06:00:00Z');

let jobs: ReturnType<typeof deploy>;
let nextRunAt: Date;
beforeEach(async () => {
  billed = [];
  jobs = deploy();
  const options = { ...DAILY, tags: ['own'], headers: { a: 'b' }, overlap: 'skip' } as const;
  nextRunAt = (await jobs.schedules.upsert('daily', bill, options)).nextRunAt as Date;
});

const run = (options = {}) => jobs.schedules.run('daily', options);
const countJobs = async () => (await jobs.count()).total;

test("a run adds the schedule's job each time, even during a pause", async () => {
  await jobs.schedules.pause('daily');
  await run();
  const second = await run();
  expect(second.outcome).toBe('created');
  expect((await app.call('GET', `/v1/jobs/${second.id}`)).body).toMatchObject({
    payload: { tenant: 'acme', run: expect.any(String) as unknown },
    tags: ['own', 'tenant:acme'],
    headers: { a: 'b', schedule: 'daily' },
    max_attempts: 4,
    created_by: 'app',
  });
  expect(await jobs.schedules.get('daily')).toMatchObject({ paused: true, lastJobId: second.id });
  await jobs.runDue();
  expect(billed).toEqual([expect.any(Date), expect.any(Date)]);
  expect(await jobs.get(second)).toMatchObject({ state: 'succeeded' });
});

test('a repeated id adds no second job', async () => {
  const id = uuidv7();
  expect(await run({ id })).toEqual({ id, outcome: 'created' });
  expect(await run({ id })).toEqual({ id, outcome: 'exists' });
  const other = await jobs.enqueue(secret);
  await expect(run({ id: other.id })).rejects.toMatchObject({ code: 'job_id_conflict' });
});

test('a past time gets one job, also from two callers at once', async () => {
  const [first, second] = await Promise.all([run({ at }), run({ at })]);
  expect([first.outcome, second.outcome].toSorted()).toEqual(['created', 'exists']);
  expect(second.id).toBe(first.id);
  await jobs.runDue();
  expect(billed).toEqual([at]);
});

test('a run for a time long ago is remembered for 30 days', async () => {
  const { id } = await run({ at });
  const retainAfter = async (time: '29 days' | '2 days') => {
    await advanceAllClocks(pool, time);
    await jobs.runDue();
    await callRow(sql, 'retain', { limit: 1000, key_hours: 24 });
  };
  await retainAfter('29 days');
  expect(await run({ at })).toEqual({ id, outcome: 'exists' });
  await retainAfter('2 days');
  expect((await run({ at })).outcome).toBe('created');
});

test.each(['before', 'after'])(
  'a scheduled time that is run %s it fires has one job',
  async (when) => {
    await advanceAllClocks(pool, '1 day');
    if (when === 'after') await jobs.runDue();
    expect((await run({ at: nextRunAt })).outcome).toBe(when === 'after' ? 'exists' : 'created');
    await jobs.runDue();
    expect(billed).toEqual([nextRunAt]);
  },
);

test("an unfinished run doesn't make the schedule skip its next one", async () => {
  const { id } = await run({ at });
  await jobs.reschedule(id, { delay: '3 days' });
  await advanceAllClocks(pool, '1 day');
  await jobs.runDue();
  expect(billed).toEqual([nextRunAt]);
  expect((await jobs.schedules.get('daily'))?.lastJobId).not.toBe(id);
});

test('a time that met a duplicate can be run later', async () => {
  await jobs.schedules.upsert('daily', bill, { ...DAILY, dedupKey: 'one' });
  const { id } = await run();
  expect(await run({ at })).toEqual({ id, outcome: 'duplicate' });
  await jobs.runDue();
  expect((await run({ at })).outcome).toBe('created');
});

test('bad input adds nothing, and names its cause', async () => {
  await expect(run({ at: nextRunAt })).rejects.toThrow('at: must not be in the future');
  await expect(run({ at: new Date('never') })).rejects.toThrow('at must be');
  await expect(run({ at: undefined })).rejects.toThrow('"at" is undefined');
  await expect(run({ when: at })).rejects.toThrow('when');
  await expect(jobs.schedules.run('dayly')).rejects.toThrow('Did you mean "daily"?');
  const stricter = defineJob({ type: 'bill', schema: z.object({ tenant: z.number() }) });
  await expect(deploy([stricter]).schedules.run('daily')).rejects.toThrow('payload.tenant');
  await jobs.runDue();
  await expect(deploy([], 'web').schedules.run('daily')).rejects.toThrow('cannot compute the keys');
  expect(await countJobs()).toBe(0);
});

test('over HTTP, it needs both scopes, and runs no internal job', async () => {
  const post = (name: string, scope: string) =>
    app.call('POST', `/v1/schedules/${name}/run`, { body: { at }, scope, actor: 'maria' });
  await jobs.schedules.upsert('secret', secret, { cron: DAILY.cron });
  for (const scope of ['operate', 'enqueue']) expect((await post('daily', scope)).status).toBe(403);
  expect((await post('secret', 'operate enqueue')).status).toBe(403);
  expect(await countJobs()).toBe(0);

  const { body } = await post('daily', 'operate enqueue');
  expect(await run({ at })).toEqual({ id: body['id'], outcome: 'exists' });
  expect((await app.call('GET', '/v1/jobs')).body['jobs']).toMatchObject([{ created_by: 'maria' }]);
  expect((await app.call('POST', '/v1/schedules/daily/run')).body['outcome']).toBe('created');
});
