/** Covers `jobs.limits`, and what maintenance and an erasure delete of limits. */
import { expect, test } from 'vitest';

import { defineJob, defineLimit, RetryAfter, unchecked } from '../../../functions/package/index.ts';
import type { Limit } from '../../../functions/package/index.ts';
import { advanceClock } from '../../support/clock.ts';
import { withLimits } from './support/with-limits.ts';
import { useDatabase } from '../../support/fixture.ts';

const { db, select, createApp } = withLimits(await useDatabase());
const api = defineLimit({ name: 'api', rate: { units: 1, per: '1 min' } });
const plan = defineLimit({ name: 'plan', concurrency: 1 });

function setUp(limit: Limit) {
  const ran: string[] = [];
  const call = defineJob({
    type: 'call',
    schema: unchecked<string>(),
    limit: (key) => limit.for(key),
    run({ payload }) {
      if (payload === 'paused') throw new RetryAfter('1 h');
      ran.push(payload);
    },
  });
  const app = createApp([call], [api, plan]);
  const add = (...keys: string[]) => app.jobs.enqueue(keys.map((key) => call.job(key)));
  return { ...app, ran, add };
}
const readKeys = () =>
  select(`select id from leasehold.limit_keys union select key_id from leasehold.limit_flows union select key_id from leasehold.permits
    union select key_id from leasehold.limit_checks union select key_id from leasehold.tickets order by 1`);
const retain = () => select('select leasehold.retain(100, 24)');

test('keys are set, listed and reset before any worker has declared their limit', async () => {
  const { limits } = setUp(plan).jobs;
  const own = { concurrency: 10 };
  for (const key of ['', 'a:b'])
    expect(await limits.set(plan.for(key), own)).toMatchObject({ key, ...own, own });
  const first = await limits.list(plan, { limit: 1 });
  expect(first.keys).toEqual([{ key: '', own }]);
  expect(await limits.list(plan, { limit: 1, cursor: first.nextCursor })).toEqual({
    keys: [{ key: 'a:b', own }],
  });
  await limits.set(plan, { rate: { units: 5, per: '1 s' } });
  expect(await limits.get(plan)).toMatchObject({
    concurrency: 1,
    rate: { units: 5, per: '1000 ms' },
  });
  expect(await limits.reset(plan.for('a:b'))).toMatchObject({ concurrency: 1, own: undefined });
});

test('a wrong call names its cure, and stores nothing', async () => {
  const { limits } = setUp(plan).jobs;
  const own = { concurrency: 2 };
  const other = defineLimit({ name: 'other', ...own });
  for (const call of [
    () => limits.set(other, own),
    () => limits.get(other),
    () => limits.reset(other),
    () => limits.list(other),
  ])
    await expect(call()).rejects.toThrow('leasehold({ limits })');
  await expect(limits.set(api, own)).rejects.toThrow('declares only a rate');
  await expect(limits.set(plan, {})).rejects.toThrow('Specify a "rate"');
  await expect(limits.set(plan.for(undefined as never), own)).rejects.toThrow('key');
  expect(await select(`select id from leasehold.limits where id like '%:%'`)).toEqual([]);
});

test('an open transaction delays no worker, and its commit reaches the backlog', async () => {
  const { jobs, add, pass, ran } = setUp(api);
  await add('a', 'a', 'a', 'a', 'a');
  await pass('0 s');
  const tx = await db.pool.connect();
  try {
    await tx.query('begin');
    await jobs.limits.set(api.for('a'), { rate: { units: 1, per: '1 min', burst: 10 } }, { tx });
    await pass('1 min');
    expect(await jobs.limits.get(api.for('a'))).toMatchObject({
      own: undefined,
      waiting: { count: 3 },
    });
    expect(ran).toHaveLength(2);
    await tx.query('commit');
  } finally {
    tx.release(true);
  }
  await pass('0 s');
  expect(ran).toHaveLength(5);
});

test('maintenance keeps only keys with a debt, a pause or a wait list, and own values', async () => {
  const { jobs, add, pass } = setUp(api);
  await jobs.limits.set(api.for('debt'), { rate: { units: 1, per: '1 day' } });
  await add('idle', 'debt', 'paused', 'list', 'list');
  await pass('0 s');
  await advanceClock(db.pool, '11 min');
  await retain();
  expect(await readKeys()).toEqual(['api:debt', 'api:list', 'api:paused']);
  const readLimits = () => select('select id from leasehold.limits order by 1');
  expect(await readLimits()).toEqual(['api', 'api:debt', 'plan']);
  await select(
    `with stopped as (delete from leasehold.processes) update leasehold.code_versions set seen_at = seen_at - interval '8 days'`,
  );
  await retain();
  expect(await readLimits()).toEqual(['api', 'api:debt']);
});

test('maintenance does not read all keys for each that it deletes', async () => {
  await select(`insert into leasehold.limit_keys (id) select 'api:' || generate_series(1, 2000)`);
  const tx = await db.pool.connect();
  const countReads = async () => {
    const { rows } = await tx.query<{ reads: string }>(
      `select seq_tup_read + idx_tup_fetch as reads from pg_stat_xact_user_tables where relname = 'limit_keys'`,
    );
    return Number(rows[0]?.reads);
  };
  try {
    await tx.query('begin');
    const before = await countReads();
    expect((await tx.query('select * from leasehold.retain_limits(100, now())')).rows).toEqual([
      { removed: 100, more: true },
    ]);
    expect((await countReads()) - before).toBeLessThan(5000);
  } finally {
    tx.release(true);
  }
});

test('a change from code is recorded with the same actor as any other action', async () => {
  const { jobs, add } = setUp(api);
  await jobs.cancel(await add('anna'));
  await jobs.limits.set(api.for('anna'), { rate: { units: 1, per: '1 day' } });
  const [ofCancel, ...others] = await db.select(
    `select actor from leasehold.queue_events where type in ('cancelled', 'limit_set') order by id`,
  );
  expect(others).toEqual([ofCancel]);
});

test('an erasure leaves no key, unless that would lift its limit', async () => {
  const { jobs, add, pass } = setUp(api);
  await jobs.limits.set(api.for('debt'), { rate: { units: 1, per: '1 day' } });
  const added = await add('anna', 'anna', 'debt');
  await pass('0 s');
  await advanceClock(db.pool, '2 min');
  await jobs.cancel(added);
  expect(await jobs.delete(added)).toMatchObject({ count: 3 });
  expect(await readKeys()).toEqual(['api:debt']);
});
