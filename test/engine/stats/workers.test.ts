/** Why jobs do not start, who ran them and for how long: from the database to the API and the command line. */
import { expect, test } from 'vitest';

import { callRow, callSql } from '../../../shared/database/call-sql.ts';
import { job } from '../../../shared/jobs/schemas.ts';
import { overview } from '../../../shared/queues/schemas.ts';
import { STATS_API } from '../../../shared/api/stats.ts';
import { useApp } from '../../support/app.ts';
import { askDoctor } from '../../support/ask-doctor.ts';
import { withCli } from '../../support/with-cli.ts';
import type { CallOptions } from '../../support/app.ts';
import { addJob, expireLease } from '../../support/sql/lease-core.ts';
import { advanceClock } from '../../support/clock.ts';
import { rollUpAll } from './support/history.ts';

const cli = await withCli(await useApp({ clock: 'shared' }));
const { app } = cli;
const { sql, pool } = app.database;

const read = async (path: string, options?: CallOptions) =>
  (await app.call('GET', `/v1/${path}`, options)).body;
const readJob = async (id: string) => job.parse(await read(`jobs/${id}`));
const readWorkers = async (query: string, options?: CallOptions) =>
  STATS_API.listWorkers.responses[200].body.parse(await read(`workers?${query}`, options));
const causeOf = async (queue: string) =>
  overview.parse(await read('overview')).queues.find(({ name }) => name === queue)?.wait_reason
    ?.cause;
const print = async (...args: string[]) => {
  const { out, err } = await cli.run(args);
  return out + err;
};
const set = (queue: string, change: string) =>
  pool.query(`update leasehold.queues set ${change} where name = $1`, [queue]);

async function claim(queue: string, owner = `host/${queue}`, leaseSeconds = 600) {
  const { job_id, fencing_token } = await callRow(sql, 'claim', {
    queue,
    owner,
    claim_id: crypto.randomUUID(),
    lease_seconds: leaseSeconds,
  });
  if (job_id === null) throw new Error(`No job is due in ${queue}.`);
  return { job_id, fencing_token, owner };
}

const threeMinutesPass = () => advanceClock(pool, '3 min');

test(
  'after two minutes without a start, the job, the status and the doctor say so',
  { tags: 'slow' },
  async () => {
    const id = await addJob(sql, { queue: 'alone' });
    await addJob(sql, { queue: 'alone' });
    expect(await causeOf('alone')).toBe('worker');
    // The only worker dies with its job.
    await expireLease(pool, (await claim('alone', 'host/alone', 1)).job_id);
    expect(await causeOf('alone')).toBe('backlog');
    await threeMinutesPass();
    expect(await print('get', id)).toContain('No job in its queue has started for 3 min');
    expect(await print('status')).toContain('No job has started for 3 min in alone.');
    const { findings } = await askDoctor(cli, { env: { DATABASE_URL: '' } });
    expect(findings.filter(({ check }) => check === 'service.health')).toMatchObject([
      { status: 'warn' },
    ]);

    await callRow(sql, 'complete', await claim('alone'));
    expect(await causeOf('alone')).toBe('backlog');
    await rollUpAll(app.database);
    expect(await causeOf('alone')).toBe('backlog');
    await callRow(sql, 'complete', await claim('alone'));
    expect(await causeOf('alone')).toBeUndefined();
  },
);

test('a pause raises no alarm, and neither does its end', async () => {
  const id = await addJob(sql, { queue: 'held' });
  await threeMinutesPass();
  await app.call('POST', '/v1/queues/held/pause', { body: {} });
  expect(await print('get', id)).toContain('Its queue is paused.');
  await app.call('POST', '/v1/queues/held/resume', { body: {} });
  expect(await causeOf('held')).toBe('worker');
});

test('long jobs raise no alarm: at the limit, in the queue, or in another queue of the worker', async () => {
  await addJob(sql, { queue: 'long' });
  const id = await addJob(sql, { queue: 'long' });
  await set('long', 'concurrency = 1');
  const lease = await claim('long');
  await threeMinutesPass();
  expect(await print('get', id)).toContain('Its queue is at its limit of 1 job at once.');
  await set('long', 'concurrency = null');
  expect(await print('get', id)).toContain('The workers are busy with other jobs.');
  await callRow(sql, 'complete', lease);
  expect(await causeOf('long')).toBe('backlog');
  await threeMinutesPass();
  expect(await causeOf('long')).toBe('no_worker');
  await addJob(sql, { queue: 'beside' });
  await claim('beside', lease.owner);
  expect(await causeOf('long')).toBe('busy');
});

test('a rate limit says when the next job can start, and the alarm counts from then', async () => {
  await addJob(sql, { queue: 'rated' });
  const id = await addJob(sql, { queue: 'rated' });
  await set('rated', 'rate_limit_units = 1, rate_limit_per_ms = 3600000');
  await callRow(sql, 'complete', await claim('rated'));
  await threeMinutesPass();
  expect(await print('get', id)).toMatch(/rate limit of 1 job; the next can start in 57 min/);
  await advanceClock(pool, '58 min');
  expect(await causeOf('rated')).toBe('worker');
});

test('a job names the earlier job of its key, and says if that one is dead', async () => {
  const first = await addJob(sql, { queue: 'keyed', ordering_key: 'acc_7' });
  const id = await addJob(sql, { queue: 'keyed', ordering_key: 'acc_7' });
  const lease = await claim('keyed');
  expect((await readJob(id)).wait_reason).toEqual({
    cause: 'ordering_key',
    job_id: first,
    job_state: 'running',
  });
  await callRow(sql, 'fail', {
    ...lease,
    class: 'permanent',
    error: { code: 'no', message: 'No' },
  });
  expect(await print('get', id)).toContain(
    'Waiting for an earlier job with the key acc_7, which is dead.',
  );
});

test('a job that workers decline has no handler', async () => {
  const id = await addJob(sql, { queue: 'typo', type: 'crm.snyc' });
  const error = { code: 'unknown_type', message: 'No handler.' };
  await callRow(sql, 'decline', { ...(await claim('typo')), error });
  expect(await print('get', id)).toContain('No worker had a handler for this crm.snyc job.');
  expect(await causeOf('typo')).toBe('no_handler');
});

test('workers and versions count once, and a caller sees only those of its queues', async () => {
  const run = async (queue: string, owner: string) => {
    await advanceClock(pool, '1 s');
    await addJob(sql, { queue });
    return await claim(queue, owner);
  };
  await callRow(sql, 'complete', await run('shop', 'web/1@v1'));
  await callRow(sql, 'complete', await run('payroll', 'web/1@v1'));
  await callRow(sql, 'complete', await run('payroll', 'secret/1@v3'));
  await callRow(sql, 'complete', await run('shop', 'bot@example.com'));
  await rollUpAll(app.database);
  const failed = await run('shop', 'web/1@v1');
  await callRow(sql, 'fail', {
    ...failed,
    class: 'permanent',
    error: { code: 'no', message: 'No' },
  });
  await run('shop', 'web#2@v2');

  const limited = { queues: ['shop'] };
  const before = await readWorkers('', limited);
  expect(before).toMatchObject({
    workers: [
      { name: 'web#2@v2', version: 'v2', running: 1, done: 0 },
      { name: 'web/1@v1', queues: ['shop'], running: 0, done: 1, failed: 1 },
      { name: 'bot@example.com', version: null },
    ],
    versions: [
      { version: 'v2', running: 1 },
      { version: 'v1', done: 1, failed: 1 },
    ],
  });
  await rollUpAll(app.database);
  expect(await readWorkers('', limited)).toEqual({ ...before, at: expect.any(String) as string });
  expect((await app.call('GET', '/v1/workers?queue=payroll', limited)).status).toBe(403);
  expect((await readJob(failed.job_id)).attempts).toMatchObject([{ version: 'v1' }]);
  expect((await readWorkers('')).workers).toContainEqual(
    expect.objectContaining({
      name: 'web/1@v1',
      running: 0,
      done: 2,
      failed: 1,
      queues: ['payroll', 'shop'],
    }),
  );
  const { versions } = await readWorkers('queue=payroll');
  expect(versions.map(({ version }) => version).sort()).toEqual(['v1', 'v3']);

  // A worker is forgotten after a day. Its version stays, as the mark of a deployment.
  await advanceClock(pool, '26 h');
  await run('shop', 'web#2@v2');
  await rollUpAll(app.database);
  const { rows } = await pool.query(
    `select worker from leasehold.worker_stats where version = 'v3'`,
  );
  expect(rows).toEqual([{ worker: '' }]);
});

test('each report has its own run time, but never more than the database saw', async () => {
  const start = async (ordering_key?: string) => {
    await addJob(sql, { queue: 'timed', ...(ordering_key && { ordering_key }) });
    return await claim('timed');
  };
  const leases = [
    await start(),
    await start('a'),
    await start(),
    await start(),
    await start(),
    await start(),
  ] as const;
  await threeMinutesPass();
  const [plain, keyed, alone, next, failed, boasting] = leases;
  const reports = [
    { ...plain, run_ms: 2 },
    { ...keyed, run_ms: 3 },
  ];
  await callSql(sql, 'complete_batch', { owner: plain.owner, reports });
  await callRow(sql, 'complete', { ...alone, run_ms: 4 });
  await callRow(sql, 'complete', { ...next, run_ms: 5 });
  await callRow(sql, 'fail', {
    ...failed,
    run_ms: 6,
    class: 'permanent',
    error: { code: 'no', message: 'No' },
  });
  await callRow(sql, 'complete', { ...boasting, run_ms: 2_000_000_000 });
  const times = await Promise.all(
    leases.map(async ({ job_id }) => (await readJob(job_id)).attempts[0]?.run_ms),
  );
  expect(times.slice(0, 5)).toEqual([2, 3, 4, 5, 6]);
  expect(times[5]).toBeGreaterThanOrEqual(180_000);
  expect(times[5]).toBeLessThan(300_000);
  expect(await read('stats?queue=timed')).toMatchObject({ total: { run_p50_ms: 4 } });
});
