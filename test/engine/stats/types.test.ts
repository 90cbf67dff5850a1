/**
 * Covers leasehold.compare_stats, leasehold.list_step_stats, leasehold.step_pattern, leasehold.histogram_bin,
 * leasehold.error_matches, leasehold.due_before and leasehold.run_ms_before.
 */
import { expect, test } from 'vitest';
import * as z from 'zod';

import { defineJob, defineLimit, PermanentError } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { STATS_API } from '../../../shared/api/stats.ts';
import { callRow } from '../../../shared/database/call-sql.ts';
import { listErrors, listWorkers, readStats } from '../../../shared/stats/stats.ts';
import { useApp, type CallOptions } from '../../support/app.ts';
import { advanceClock, NO_GRACE } from '../../support/clock.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { addJob, claimJob, expireLease } from '../../support/sql/lease-core.ts';
import { addTraffic, rollUpAll } from './support/history.ts';

const app = await useApp({ clock: 'shared' });
const { sql, pool } = app.database;

const read = async (query: string, options?: CallOptions) =>
  STATS_API.readTypes.responses[200].body.parse(
    (await app.call('GET', `/v1/types?${query}`, options)).body,
  );
const total = async (queue: string) =>
  (await readStats(sql, { range: '24h', queues: [queue], byType: true })).total;
/** Histograms are exact within 10 %. */
const about = (ms: number): unknown =>
  expect.toSatisfy((value: number) => Math.abs(value / ms - 1) < 0.11);

test('the waiting time includes the wait behind a key, but no delay', async () => {
  for (let n = 0; n < 2; n += 1)
    await addJob(sql, { queue: 'keyed', ordering_key: 'a', delay_ms: 600_000 });
  await advanceClock(pool, '24 min');
  for (let n = 0; n < 2; n += 1) await callRow(sql, 'complete', await claimJob(sql, 'keyed'));
  expect(await total('keyed')).toMatchObject({
    wait_p50_ms: about(840_000),
    wait_p95_ms: about(840_000),
  });
});

test('the waiting time includes the wait for a limit', { tags: 'slow' }, async () => {
  const limit = defineLimit({ name: 'api', rate: { units: 1, per: '10 min' } });
  const job = defineJob({ type: 'limited', limit, run: () => undefined });
  const jobs = leasehold({
    jobs: [job],
    limits: [limit],
    database: pool,
    ...NO_GRACE,
    logger: new RecordingLog(),
  });
  await jobs.enqueue([job.job(), job.job()]);
  await jobs.runDue();
  await advanceClock(pool, '11 min');
  await jobs.runDue();
  expect(await total('limited')).toMatchObject({ done: 2, wait_p95_ms: about(660_000) });
});

test('the run time covers all attempts of a job, and a step has its own', async () => {
  await addJob(sql, { queue: 'long' });
  const lease = await claimJob(sql, 'long');
  await advanceClock(pool, '10 s');
  await callRow(sql, 'save_step', { ...lease, name: 'render', state: 'done', took_ms: 8000 });
  await callRow(sql, 'snooze', { ...lease, delay_ms: 3_600_000 });
  await advanceClock(pool, '61 min');
  await callRow(sql, 'complete', await claimJob(sql, 'long'));
  expect(await total('long')).toMatchObject({
    run_p50_ms: about(10_000),
    wait_p95_ms: about(60_000),
  });
  expect((await read('view=steps&queue=long')).steps).toMatchObject([
    { name: 'render', run_p50_ms: about(8000) },
  ]);
});

test('a crash counts as a failure of its worker, and is no sign of life', async () => {
  const id = await addJob(sql, { queue: 'crash' });
  await claimJob(sql, 'crash');
  const [before] = (await listWorkers(sql, ['crash'])).workers;
  await advanceClock(pool, '10 min');
  await expireLease(pool, id);
  await pool.query('select leasehold.reap($1, 100, $2)', ['crash', 'test']);
  expect((await listWorkers(sql, ['crash'])).workers).toMatchObject([
    { name: before?.name, failed: 1, last_at: before?.last_at },
  ]);
});

test(
  'each try of a step counts, errors tell steps apart, and names go with their jobs',
  { tags: 'slow' },
  async () => {
    const order = defineJob({
      type: 'order',
      schema: z.string(),
      maxAttempts: 2,
      run: async ({ payload: failing }, ctx) => {
        for (const name of ['reserve', 'charge'])
          await ctx.step(`${name}-${failing.length}`, () => {
            if (name === failing) throw new Error('fetch failed');
          });
      },
    });
    const jobs = leasehold({
      jobs: [order],
      database: pool,
      ...NO_GRACE,
      logger: new RecordingLog(),
    });
    const added = await jobs.enqueue(
      ['reserve', 'charge', 'charge', 'none'].map((name) => order.job(name)),
    );
    await jobs.runDue();
    await advanceClock(pool, '10 min');
    await jobs.runDue();
    for (const range of ['1h', '7d']) {
      expect((await read(`view=steps&type=order&range=${range}`)).steps).toMatchObject([
        { name: 'charge-*', runs: 5, failures: 4 },
        { name: 'reserve-*', runs: 5, failures: 2 },
      ]);
      expect((await listErrors(sql, { range: '1h', queues: ['order'] })).groups).toMatchObject([
        { dead: 2, caught: 0, sample: { step: 'charge-*' } },
        { dead: 1, caught: 0, sample: { step: 'reserve-*' } },
      ]);
      await rollUpAll(app.database);
    }
    expect((await read('view=steps', { queues: ['none'] })).steps).toEqual([]);
    for (const { id } of added) await jobs.delete(id);
    expect((await read('view=steps&queue=order')).steps).toMatchObject([
      { name: null },
      { name: null },
    ]);
  },
);

test(
  'a code is one group per step, selects all of them, and goes with its jobs',
  { tags: 'slow' },
  async () => {
    const code = 'x'.repeat(100);
    const sync = defineJob({
      type: 'sync',
      schema: z.string(),
      run: ({ payload }, ctx) =>
        ctx.step(payload, () => Promise.reject(new PermanentError('No.', { code }))),
    });
    const jobs = leasehold({
      jobs: [sync],
      database: pool,
      ...NO_GRACE,
      logger: new RecordingLog(),
    });
    const added = await jobs.enqueue(['read-1', 'read-2', 'write'].map((name) => sync.job(name)));
    await jobs.runDue();
    const { groups } = await listErrors(sql, { range: '1h', fingerprint: code });
    expect(groups).toMatchObject([
      { dead: 2, sample: { step: 'read-*' } },
      { dead: 1, sample: { step: 'write' } },
    ]);
    for (const [fingerprint, count] of [
      [code, 3],
      [groups[0]?.fingerprint, 2],
      [code.slice(1), 0],
    ] as const) {
      for (const field of ['fingerprint', 'state=dead&fingerprint', 'past_error'])
        expect(
          (await app.call('GET', `/v1/jobs?queue=sync&${field}=${fingerprint}`)).body['jobs'],
        ).toHaveLength(count);
      const body = { filter: { queue: 'sync', fingerprint }, dry_run: true };
      expect((await app.call('POST', '/v1/jobs/retry', { body })).body).toMatchObject({ count });
    }
    await rollUpAll(app.database);
    const countRows = async () =>
      (
        await pool.query(
          'select distinct fingerprint from leasehold.stats where fingerprint ^@ $1',
          [code],
        )
      ).rowCount;
    expect(await countRows()).toBe(2);
    for (const { id } of added) await jobs.delete(id);
    expect(await countRows()).toBe(0);
  },
);

test('a job links to the handler that added it, also if earlier runs have added none', async () => {
  const mail = defineJob({ type: 'mail', run: () => undefined });
  const note = defineJob({
    type: 'note',
    schema: z.boolean(),
    run: async ({ payload: adds }): Promise<void> => {
      if (adds) await jobs.enqueue(mail);
    },
  });
  const jobs = leasehold({
    jobs: [note, mail],
    database: pool,
    ...NO_GRACE,
    logger: new RecordingLog(),
  });
  await jobs.enqueue(note, false);
  await jobs.runDue();
  const { id } = await jobs.enqueue(note, true);
  await jobs.runDue();
  await jobs.enqueue(mail);
  const { rows } = await pool.query(
    `select added_by from leasehold.jobs where type = 'mail' order by 1`,
  );
  expect(rows).toEqual([{ added_by: id }, { added_by: null }]);
});

test('the names of steps lose their ids, and keep their words', async () => {
  const patterns = {
    'pages/7/save': 'pages/*/save',
    'item-3-fetch': 'item-*-fetch',
    'sync-abcdefab-face-7abc-8def-0123456789ab': 'sync-*',
    'mail:anna7@example.com': 'mail:*',
    'get https://example.com/a/b': 'get *',
    'charge cus_NffrFeUf': 'charge cus_*',
    'report 2026-01-31': 'report *',
    'scan holiday.pdf': 'scan *',
    uploadToS3: 'uploadToS*',
    'crm.getUserById': 'crm.getUserById',
  };
  const { rows } = await pool.query(
    'select jsonb_object_agg(n, leasehold.step_pattern(n)) as patterns from unnest($1::text[]) n',
    [Object.keys(patterns)],
  );
  expect(rows).toEqual([{ patterns }]);
});

test(
  'large changes are named with the worst first, and steady work, a batch and a rare job are not',
  { tags: 'slow' },
  async () => {
    const traffic = {
      steady: [{}, { runMs: 150 }],
      slow: [{}, { runMs: 2000 }],
      broken: [{}, { end: 'dead' }],
      hung: [{}, { end: 'heartbeat', perMinute: 1.5 }],
      hourly: [{ end: 'heartbeat' }, { end: 'heartbeat' }],
      flood: [{}, { perMinute: 20 }],
      stopped: [{}, { perMinute: 0 }],
      batch: [{ from: 12, perMinute: 50 }, { perMinute: 0 }],
      rare: [{ perMinute: 0.1 }, { perMinute: 0 }],
    };
    const traffics = [];
    for (const [type, [before, after]] of Object.entries(traffic)) {
      const id = await addJob(sql, { queue: 'shop', type });
      traffics.push(async () => {
        await addTraffic(pool, id, { from: 60, to: 10, version: 'v1', ...before });
        await addTraffic(pool, id, { from: 10, to: 0, version: 'v2', ...after });
        // Its jobs arrive all the time, but succeed together.
        if (type === 'hourly') await addTraffic(pool, id, { from: 30, to: 27, version: 'v1' });
      });
    }
    // The events of adding these jobs leave all windows.
    await advanceClock(pool, '3 days');
    for (const add of traffics) await add();
    await rollUpAll(app.database);
    const [deploy, recent] = (await read('queue=shop')).comparisons ?? [];
    expect([deploy?.version, recent?.period]).toEqual(['v2', '5m']);
    for (const comparison of [deploy, recent])
      expect(
        comparison?.types.flatMap(({ type, changes }) =>
          changes.map((change) => `${type}: ${change}`),
        ),
      ).toEqual([
        'broken: less_success',
        'hung: not_finishing',
        'stopped: stopped',
        'slow: slower',
        'flood: more',
      ]);
    expect(deploy?.types.find(({ type }) => type === 'slow')).toMatchObject({
      before: { added_per_hour: about(120), run_p50_ms: about(100), success_rate: 1 },
      after: { added_per_hour: about(120), run_p50_ms: about(2000) },
    });
    expect((await read('', { queues: ['none'] })).comparisons).toEqual([]);
  },
);
