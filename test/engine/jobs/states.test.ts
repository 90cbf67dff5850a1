/** One job in each state. Every surface must agree on which it is. */
// @module-tag slow
import { beforeEach, expect, test } from 'vitest';

import {
  defineJob,
  Escalate,
  PermanentError,
  RetryAfter,
  unchecked,
} from '../../../functions/package/index.ts';
import { toSamples } from '../../../shared/api/metrics.ts';
import { callValue } from '../../../shared/database/call-sql.ts';
import { isCounted, isPending, JOB_STATES } from '../../../shared/jobs/states.ts';
import type { JobState } from '../../../shared/jobs/states.ts';
import type { Metrics } from '../../../shared/metrics/metrics.ts';
import { useApp } from '../../support/app.ts';
import { advanceClock, readClock } from '../../support/clock.ts';
import { withJobs } from '../../support/with-jobs.ts';
import { claimJob } from '../../support/sql/lease-core.ts';

const job = defineJob({
  type: 'any',
  schema: unchecked<JobState>(),
  run: async ({ payload }, ctx) => {
    if (payload === 'waiting') await ctx.sleep('nap', '1 h');
    if (payload === 'retrying') throw new RetryAfter('1 h');
    if (payload === 'escalated') throw new Escalate('Which one?');
    if (payload === 'dead') throw new PermanentError('No.');
  },
});
const { app, jobs, work } = withJobs(await useApp({ jobs: [job] }));
const { pool, sql } = app.database;

const ids = {} as Record<JobState, string>;
let before: Date;
beforeEach(async () => {
  for (const state of JOB_STATES.filter((one) => one !== 'queued')) {
    ids[state] = (await jobs.enqueue(job, state, state === 'scheduled' ? { delay: '1 h' } : {})).id;
    if (state === 'cancelled') await jobs.cancel(ids[state]);
    else await (state === 'running' ? claimJob(sql, job.queue) : work(job.queue));
  }
  ids.queued = (await jobs.enqueue(job, 'queued')).id;
  await advanceClock(pool, '1 s');
  before = new Date(await readClock(pool));
});

test('get, list, HTTP and the history agree on the job in each state', async () => {
  for (const state of JOB_STATES) {
    const page = { jobs: [{ id: ids[state], state }] };
    expect(await jobs.get(ids[state])).toMatchObject({ state });
    expect(await jobs.list({ state })).toMatchObject(page);
    expect((await app.call('GET', `/v1/jobs?state=${state}`)).body).toMatchObject(page);
    const past = { at: before.toISOString(), filter: { state }, limit: 10, before: null };
    expect(await callValue(sql, 'dashboard_at', past)).toMatchObject(page);
  }
});

test('count has each job once, in code and over HTTP', async () => {
  const each = (count: number) => Object.fromEntries(JOB_STATES.map((state) => [state, count]));
  const all = { ...each(1), total: 9, capped: false };
  expect(await jobs.count()).toEqual(all);
  expect((await app.call('GET', '/v1/jobs/count')).body).toEqual(all);
  for (const state of JOB_STATES)
    expect(await jobs.count({ state })).toEqual({
      ...each(0),
      [state]: 1,
      total: 1,
      capped: false,
    });
});

test('counts and metrics have each unfinished job once', async () => {
  const counts = JOB_STATES.filter(isCounted).map((state) => [state, 1]);
  expect(await jobs.queues.count(job)).toEqual({ ...Object.fromEntries(counts), capped: false });
  const metrics = await callValue<'metrics', Metrics>(sql, 'metrics', {});
  const samples = toSamples(metrics, before.getTime()).filter(
    ({ name }) => name === 'leasehold_jobs',
  );
  expect(samples.map(({ labels, value }) => [labels['state'], value])).toEqual(counts);
});

test('a cancel selects the one job in each state', { tags: 'slow' }, async () => {
  for (const state of JOB_STATES.filter(isCounted))
    expect(
      await jobs.cancelMany({ where: { state } }, { dryRun: true }),
      `cancel ${state}`,
    ).toMatchObject({
      count: 1,
    });
});

test('a list of states finds the jobs of each, in code and over HTTP', async () => {
  for (const [at, first] of JOB_STATES.entries())
    for (const second of JOB_STATES.slice(at + 1)) {
      const page = await jobs.list(job, { state: [first, second] });
      expect(new Set(page.jobs.map(({ state }) => state))).toEqual(new Set([first, second]));
    }
  expect((await app.call('GET', '/v1/jobs?state=succeeded,queued')).body).toMatchObject({
    jobs: [{ id: ids.queued }, { id: ids.succeeded }],
  });
  expect((await app.call('GET', '/v1/jobs?state=queued,')).status).toBe(400);
});

test('a write takes several states, but none that it could not change', async () => {
  const select = (...state: JobState[]) => ({ where: { state } });
  await expect(jobs.cancelMany(select('queued', 'dead'))).rejects.toThrow('two calls');
  await expect(jobs.cancelMany(select('queued', 'succeeded'))).rejects.toThrow('have ended');
  await expect(jobs.retryMany(select('dead', 'queued'))).rejects.toThrow('dead or escalated');
  const uncounted = { filter: { state: ['dead'] }, reason: 'Why not.' };
  expect((await app.call('POST', '/v1/jobs/cancel', { body: uncounted })).status).toBe(400);

  expect((await jobs.cancelMany(select('scheduled', 'queued', 'retrying'))).count).toBe(3);
  expect((await jobs.retryMany(select('dead', 'escalated'))).count).toBe(2);
  expect((await jobs.deleteMany(select('succeeded', 'cancelled'))).count).toBe(5);
});

test('time alone makes a job queued, after a delay, a sleep, a backoff or a lease', async () => {
  await advanceClock(pool, '2 h');
  expect(await jobs.queues.count(job)).toMatchObject({
    queued: 5,
    scheduled: 0,
    running: 0,
    waiting: 0,
    retrying: 0,
  });
  expect(await jobs.cancelMany({ where: { state: 'queued' } })).toMatchObject({ count: 5 });
  for (const state of JOB_STATES.filter(isPending))
    expect(await jobs.get(ids[state])).toMatchObject({ state: 'cancelled' });
});
