/** `get`, `cancel` and `reschedule` for an app that has kept no id, or an outdated one. */
import { expect, expectTypeOf, test, vi } from 'vitest';

import { defineJob, PermanentError, unchecked } from '../../../functions/package/index.ts';
import { callSql } from '../../../shared/database/call-sql.ts';
import { claimJob } from '../../support/sql/lease-core.ts';
import { useApp } from '../../support/app.ts';
import { withJobs } from '../../support/with-jobs.ts';

const at = new Date(0);
const job = defineJob({
  type: 'remind',
  schema: unchecked<{ at: Date; does?: 'wait' | 'die' | 'grow' }>(),
  run: async ({ payload }, ctx) => {
    await ctx.step('read', () => payload.at);
    if (payload.does === 'wait') await ctx.waitFor('go');
    if (payload.does === 'die') throw new PermanentError('No.', { code: 'no' });
    if (payload.does === 'grow')
      for (const name of ['a', 'b']) await ctx.step(name, () => 'x'.repeat(600_000));
  },
});
const other = defineJob({ type: 'other', queue: 'remind', run: () => 1 });
const { app, jobs, ...fixture } = withJobs(await useApp({ jobs: [job, other] }));

const KEY = { job, dedupKey: 'k' };
const LONG = 'k'.repeat(200);
const replace = () => jobs.enqueue(job, { at }, { dedupKey: 'k', onDuplicate: 'replace' });
const stateOf = async ({ id }: { id: string }) => (await jobs.get(id))?.state;

test.each([
  ['queue and dedup key', { dedupKey: 'k' }, { queue: 'remind', dedupKey: 'k' }],
  ['dedup key', { dedupKey: 'k' }, KEY],
  ['unique key', { uniqueKey: 'k' }, { job, uniqueKey: 'k' }],
  ['debounce key', { debounce: { key: LONG, wait: '1 min' } }, { job, debounceKey: LONG }],
] as const)('get, reschedule and cancel find a job by its %s', async (_, options, key) => {
  const act = async () => [
    (await jobs.reschedule(key, { priority: 'low' })).outcome,
    (await jobs.get(key))?.id,
    (await jobs.cancel(key, { unlessStarted: true })).outcome,
  ];
  expect(await act()).toEqual(['not_found', undefined, 'not_found']);
  const { id } = await jobs.enqueue(job, { at }, options);
  expect(await act()).toEqual(['rescheduled', id, 'cancelled']);
  expect((await jobs.get(key))?.state).toBe('uniqueKey' in key ? 'cancelled' : undefined);
});

test('a key finds no job of another type, and a missing key is an error', async () => {
  await jobs.enqueue(other, undefined, { dedupKey: 'k' });
  expect((await jobs.cancel(KEY)).outcome).toBe('not_found');
  await expect(jobs.cancel({ job } as never)).rejects.toThrow('"dedupKey"');
});

test.each([
  [false, 'cancel_requested'],
  [true, 'already_started'],
])('cancel reaches both jobs of a key (unlessStarted: %s)', async (unlessStarted, outcome) => {
  const running = await replace();
  await claimJob(app.database.sql, 'remind');
  expect((await jobs.reschedule(KEY, { delay: '1 min' })).outcome).toBe('not_pending');
  const next = await replace();
  expect((await jobs.get(KEY))?.id).toBe(next.id);
  expect((await jobs.cancel(KEY, { unlessStarted })).outcome).toBe(outcome);
  expect(await stateOf(next)).toBe('cancelled');
  expect((await fixture.stored(running.id))?.cancel_requested === null).toBe(unlessStarted);
});

test('each key of a list finds the jobs that it finds alone', async () => {
  const add = async (dedupKey: string, does?: 'die') => {
    const { id } = await jobs.enqueue(job, { at, ...(does && { does }) }, { dedupKey });
    if (does) await fixture.work('remind');
    return id;
  };
  const [older, newer, behind] = [
    await add('a', 'die'),
    await add('a', 'die'),
    await add('b', 'die'),
  ];
  const live = await add('b');
  const { id: unique } = await jobs.enqueue(job, { at }, { uniqueKey: 'a' });
  const keys = [
    { queue: 'remind', dedup_key: 'a' },
    { queue: 'remind', type: 'remind', dedup_key: 'b' },
    { queue: 'remind', type: 'other', dedup_key: 'a' },
    { queue: 'remind', type: 'remind', unique_key: 'a' },
    { queue: 'elsewhere', dedup_key: 'a' },
    { queue: 'remind', type: 'remind', dedup_key: 'a' },
  ];
  const find = async (list: object[], stopped?: string) => {
    const rows = await callSql(app.database.sql, 'find_by_keys', { keys: list, stopped });
    return list.map((_, nth) => rows.filter(({ key }) => key === nth).map(({ job_id }) => job_id));
  };
  for (const [stopped, expected] of [
    [undefined, [[], [live], [], [unique], [], []]],
    ['fallback', [[newer, older], [live], [], [unique], [], [newer, older]]],
    ['first', [[newer], [behind], [], [unique], [], [newer]]],
  ] as const) {
    expect(await find(keys, stopped)).toEqual(expected);
    for (const [nth, key] of keys.entries())
      expect(await find([key], stopped)).toEqual([expected[nth]]);
  }
});

test('unless_started spares a job that waits after a step', async () => {
  const added = await jobs.enqueue(job, { at, does: 'wait' });
  await fixture.work('remind');
  const body = { unless_started: true };
  expect(
    await app.call('POST', '/v1/jobs/cancel', { body: { job: added.id, ...body } }),
  ).toMatchObject({
    body: { outcome: 'already_started' },
  });
  expect(await stateOf(added)).toBe('waiting');
});

test('cancel follows a rerun and replacements', async () => {
  const { id } = await jobs.enqueue(job, { at, does: 'die' }, { dedupKey: 'k' });
  await fixture.work('remind');
  await jobs.rerun(id);
  await replace();
  const last = await replace();
  expect([await jobs.cancel(id), await jobs.cancel(id)]).toMatchObject([
    { outcome: 'cancelled' },
    { outcome: 'already_ended' },
  ]);
  expect(await stateOf(last)).toBe('cancelled');
});

test('over HTTP, following gives a person no right, and hides no success', async () => {
  const path = '/v1/jobs/cancel';
  const body = { job: (await replace()).id };
  await replace();
  expect((await app.call('POST', path, { body, scope: 'human', actor: 'app' })).status).toBe(403);
  await fixture.work('remind');
  expect((await app.call('POST', path, { body })).body).toMatchObject({ outcome: 'already_ended' });
});

test.each([
  ['cancelled', async () => (await jobs.cancel(KEY)).outcome],
  ['rescheduled', async () => (await jobs.reschedule(KEY, { delay: '1 hour' })).outcome],
  ['queued', async () => (await jobs.get(KEY))?.state],
])('a job that takes the key just after the search is %s', async (outcome, act) => {
  await replace();
  const { sql } = app.deps();
  const query = sql.query.bind(sql);
  using spy = vi
    .spyOn(sql, 'query')
    .mockImplementationOnce((...args) => query(...args).then((rows) => replace().then(() => rows)));
  expect(await act()).toBe(outcome);
  expect(spy.mock.calls[0]?.[0]).toContain('find_by_key');
});

test('get has the payload, tags, headers and step results, and names those that it lacks', async () => {
  const options = { tags: ['user:1'], headers: { tenant: 'acme' } };
  const small = await jobs.enqueue(job, { at }, options);
  await fixture.work('remind');
  const found = await jobs.get(small);
  expect(found).toMatchObject({ ...options, omittedSteps: [] });
  expect([found?.payload, found?.stepResults]).toEqual([{ at }, { read: at }]);
  expectTypeOf(found?.payload.at).toEqualTypeOf<Date | undefined>();
  expectTypeOf((await jobs.get(KEY))?.payload.at).toEqualTypeOf<Date | undefined>();

  const large = await jobs.enqueue(job, { at, does: 'grow' });
  await fixture.work('remind');
  expect((await jobs.get(large))?.omittedSteps).toEqual(['read', 'a']);
});
