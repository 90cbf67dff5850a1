/** `onCancel`, from the definition to its handler. on-dead.test.ts has what both handlers share. */
import { expect, test } from 'vitest';
import { z } from 'zod';

import { defineJob, PermanentError } from '../../../functions/package/index.ts';
import type { Cancellation, JobOptions } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { runOnCancelOnce } from '../../../functions/package/testing.ts';
import { callRow, callValue } from '../../../shared/database/call-sql.ts';
import { claimJob, expireLease } from '../../support/sql/lease-core.ts';
import { advanceClock, NO_GRACE } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { createFunctionApp } from '../../support/function-app.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const db = await useDatabase();

const app = { database: db.pool, logger: new RecordingLog(), ...NO_GRACE };
const schema = z.object({ file: z.string() });
type Payload = z.infer<typeof schema>;
const FILE = { file: 'a.csv' };

/** An app that has neither claimed nor ticked yet, and the calls of its `onCancel`. */
function createApp(type: string, options: Partial<JobOptions<string, Payload, Payload>> = {}) {
  const calls: (Cancellation & { id: string; file: string; attempt: number })[] = [];
  const job = defineJob({
    type,
    schema,
    run: () => undefined,
    onCancel: ({ id, payload, attempt }, why) =>
      void calls.push({ id, ...payload, attempt, ...why }),
    ...options,
  });
  return { job, calls, jobs: leasehold({ ...app, jobs: [job] }) };
}

test('onCancel runs once for a cancel, with who did it and why', async () => {
  const { job, jobs, calls } = createApp('waiting');
  const { id } = await jobs.enqueue(job, FILE);
  await jobs.cancel(id, { reason: 'expired' });
  await jobs.cancel(id);
  await jobs.runDue();
  expect(calls).toEqual([
    { id, ...FILE, attempt: 0, reason: 'cancelled', by: 'app', message: 'expired' },
  ]);
  const { on_cancel_job_id: added } = await callValue<'get_job', { on_cancel_job_id: string }>(
    db.sql,
    'get_job',
    { job_id: id },
  );
  expect(await callValue(db.sql, 'get_job', { job_id: added })).toMatchObject({
    type: 'waiting.onCancel',
    state: 'succeeded',
    cancelled_job_id: id,
  });
});

test.for(['complete', 'fail', 'release', 'crash'] as const)(
  'onCancel of a running job is added once, when its attempt ends by: %s',
  async (end) => {
    const { job, jobs, calls } = createApp(`running.${end}`);
    const { id } = await jobs.enqueue(job, FILE);
    const { owner, fencing_token } = await claimJob(db.sql, job.queue);
    await callValue(db.sql, 'cancel', { job_id: id, actor: 'ada' });
    await jobs.runDue();
    expect(calls).toEqual([]);
    const report = { job_id: id, owner, fencing_token, error: 'Stopped.' };
    if (end === 'crash') await expireLease(db.pool, id);
    else for (const _ of ['lost', 'repeated']) await callRow(db.sql, end, report);
    await jobs.runDue();
    expect(calls).toEqual([{ id, ...FILE, attempt: 1, reason: 'cancelled', by: 'ada' }]);
  },
);

test('onCancel runs for an expiry, and does not expire itself', async () => {
  const { job, jobs, calls } = createApp('late', { expiresIn: '1 min' });
  const { id } = await jobs.enqueue(job, FILE);
  await advanceClock(db.pool, '2 min');
  await jobs.runDue();
  expect(calls).toMatchObject([{ id, reason: 'expired' }]);
});

test.for([
  ['debounce', { debounce: { key: () => 'k', wait: '1 h' } }, {}],
  ['replace', {}, { dedupKey: 'k', onDuplicate: 'replace', delay: '1 h' }],
] as const)(
  'onCancel starts at once for a job that %s has replaced',
  { tags: 'slow' },
  async ([type, defined, given]) => {
    const { job, calls } = createApp(type, defined);
    const { jobs, idle } = createFunctionApp({ ...app, jobs: [job] });
    const first = await jobs.enqueue(job, FILE, given);
    const second = await jobs.enqueue(job, { file: 'b.csv' }, given);
    await idle();
    expect(calls).toEqual([
      { id: first.id, ...FILE, attempt: 0, reason: 'replaced', by: 'app', replacedBy: second.id },
    ]);
  },
);

test('the claim that ends a late job takes its onCancel job', async () => {
  const { job, jobs } = createApp('claimed', { expiresIn: '1 min' });
  await jobs.enqueue(job, FILE);
  await advanceClock(db.pool, '2 min');
  expect(await claimJob(db.sql, 'claimed')).toMatchObject({ type: 'claimed.onCancel' });
});

test('onCancel does not run for a job that succeeds or dies, until the dead one is cancelled', async () => {
  const { job, jobs, calls } = createApp('others', {
    run: ({ payload }) => {
      if (payload.file === 'broken')
        throw new PermanentError('The file is broken.', { code: 'broken' });
    },
  });
  const added = await jobs.enqueue([job.job(FILE), job.job({ file: 'broken' })]);
  await jobs.runDue();
  expect(calls).toEqual([]);
  const { results } = await jobs.cancel(added);
  expect(results.map(({ outcome }) => outcome)).toEqual(['already_ended', 'cancelled']);
  await jobs.runDue();
  expect(calls).toMatchObject([{ reason: 'cancelled' }]);
});

test('a retried job whose only step had failed has not begun, so a newer one replaces it', async () => {
  const { job, jobs, calls } = createApp('retried', {
    run: ({ payload }, ctx) =>
      ctx.step('read', () => {
        if (payload.file === FILE.file) throw new PermanentError('Unreadable.');
      }),
  });
  const { id } = await jobs.enqueue(job, FILE, { dedupKey: 'import' });
  await jobs.runDue();
  expect(await jobs.retry(id)).toMatchObject({ outcome: 'retried' });
  const newer = await jobs.enqueue(
    job,
    { file: 'b.csv' },
    { dedupKey: 'import', onDuplicate: 'replace' },
  );
  await jobs.runDue();
  expect(calls).toMatchObject([{ id, reason: 'replaced' }]);
  expect(await jobs.get(newer.id)).toMatchObject({ state: 'succeeded' });
});

test('in a function, onCancel starts by itself', { tags: 'slow' }, async () => {
  const { job, calls } = createApp('function', {
    run: async ({ id }, ctx) => {
      await jobs.cancel(id);
      await ctx.sleep('rest', '1 h');
    },
  });
  const { jobs, idle } = createFunctionApp({ ...app, jobs: [job] });
  await jobs.enqueue(job, FILE);
  await idle();
  expect(calls).toMatchObject([{ reason: 'cancelled' }]);
});

test('runOnCancelOnce calls the onCancel that implement has added', async () => {
  const job = defineJob({ type: 'tested', schema }).implement(() => undefined, {
    onCancel: ({ payload }, { reason }, ctx) => ctx.step('say', () => `${payload.file}: ${reason}`),
  });
  expect(await runOnCancelOnce(job, FILE, { reason: 'expired' })).toMatchObject({
    result: 'a.csv: expired',
  });
});

test('a copy that discards its inherited jobs runs no onCancel for them', async () => {
  const { job, jobs } = createApp('inherited');
  await jobs.enqueue(job, FILE);
  const adopt = `select outcome from leasehold.adopt('preview', true, true)`;
  while ((await db.pool.query<{ outcome: string }>(adopt)).rows[0]?.outcome === 'more');
  expect((await db.pool.query('select from leasehold.job_state')).rowCount).toBe(0);
});
