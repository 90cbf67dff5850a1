/** What the database keeps of the output of a job, and what readers get. */
import { expect, test } from 'vitest';

import { advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { expireLease } from '../../../support/sql/lease-core.ts';
import type { Lease } from '../../../support/sql/lease-core.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';

const db = await useDatabase();
const scene = withQueue(db);

const append = (job: Lease, ...chunks: object[]) => scene.call('append_output', job, chunks);
const text = (seq: number, value: string, more = {}) => ({
  seq,
  kind: 'stream',
  name: 'text',
  value,
  ...more,
});
const line = (seq: number, message: string, more = {}) => ({
  seq,
  kind: 'log',
  name: 'info',
  value: { message },
  ...more,
});
const progress = (seq: number, value: object) => ({ seq, kind: 'progress', value });
const watch = (job: Lease, resets?: number, after?: number) =>
  scene.value('leasehold.watch_job($1, $2, $3)', job.job_id, resets, after);
const logs = (job: Lease, after = 0) =>
  scene.value('leasehold.read_logs($1, $2)', job.job_id, after);
const secondsSince = (job: Lease, path: string) =>
  scene.value(
    `round(date_part('epoch', clock_timestamp() - (leasehold.read_logs($1) #>> $2)::timestamptz))`,
    job.job_id,
    path,
  );

async function crash(job: Lease) {
  await expireLease(db.pool, job.job_id);
  return await scene.claim();
}

test('a call that overlaps the one before adds only its new chunks', async () => {
  const job = await scene.start();
  await append(job, text(1, 'a'));
  await append(job, text(1, 'a'), text(3, 'b'), text(2, 'late'));
  expect(await watch(job)).toMatchObject({ chunks: [{ value: 'a' }, { value: 'b' }] });
});

test('a full log gets one mark, and stops neither streams nor progress', async () => {
  const job = await scene.start();
  await append(job, text(1, 'a'));
  await db.pool.query('update leasehold.outputs set log_bytes = 1048576 - 116');
  await append(
    job,
    line(2, 'a'),
    line(3, 'b'),
    line(4, 'c'),
    text(5, 'b'),
    progress(6, { fraction: 1 }),
  );
  expect(await logs(job)).toMatchObject({ lines: [{ message: 'a' }, { message: null }] });
  expect(await watch(job)).toMatchObject({
    chunks: [{ value: 'a' }, { value: 'b' }],
    progress: { fraction: 1 },
  });
});

test('a full stream gets one mark, and has room again when its pieces are dropped', async () => {
  const job = await scene.start();
  await append(job, line(1, 'a'));
  await db.pool.query('update leasehold.outputs set stream_bytes = 4194304 - 103');
  await append(job, text(2, 'a'), text(3, 'b'), text(4, 'c'));
  expect(await watch(job)).toHaveProperty('chunks', [
    { stream: 'text', value: 'a' },
    { stream: 'text' },
  ]);
  await append(await crash(job), text(1, 'again'));
  expect(await watch(job)).toMatchObject({ chunks: [{ value: 'again' }] });
});

test('the time of progress moves only with a new value or a new attempt', async () => {
  const job = await scene.start();
  await append(job, progress(1, { text: 'a' }));
  await advanceClock(db.pool, '5 s');
  await append(job, progress(2, { text: 'a' }));
  expect(await secondsSince(job, '{progress_at}')).toBe(5);
  await append(job, progress(3, { text: 'b' }));
  expect(await secondsSince(job, '{progress_at}')).toBe(0);
  const next = await crash(job);
  expect(await secondsSince(job, '{progress_at}')).toBe(0);
  await scene.waitFor(next);
  expect(await secondsSince(job, '{progress_at}')).toBeNull();
});

test('a log line has the time at which it was written, and is read once', async () => {
  const job = await scene.start();
  await append(job, line(1, 'a', { age_ms: 3000 }), line(2, 'b'));
  expect(await secondsSince(job, '{lines,0,at}')).toBe(3);
  expect(await logs(job, 1)).toMatchObject({ lines: [{ message: 'b' }], position: 2 });
  expect(await logs(job, 2)).toMatchObject({ lines: [], position: 2, more: false });
});

test('a crash keeps the pieces of ended steps and iterations, and those before a checkpoint', async () => {
  const job = await scene.start();
  const steps = ['done', 'failed', 'begun', 'copy/0/read', 'copy/1/read'];
  await append(
    job,
    text(1, 'before'),
    ...steps.map((step, index) => text(index + 2, step, { step })),
  );
  await scene.call('next_iteration', job, 'copy', 1, '1');
  for (const state of ['done', 'failed']) await scene.save(job, state, state, '{}');
  await advanceClock(db.pool, '1 s');
  await append(job, text(7, 'after'));
  await scene.save(job, 'begun', 'begun');
  await crash(job);
  expect(await watch(job)).toMatchObject({
    chunks: ['before', 'done', 'failed', 'copy/0/read'].map((value) => ({ value })),
  });
});

test('readers start over each time that pieces of their own job are dropped, and logs stay', async () => {
  const [job, other] = [await scene.start(), await scene.start()];
  const drop = () => scene.value(`leasehold.drop_streams($1, '{a}')`, job.job_id);
  await append(other, text(1, 'a', { step: 'a' }));
  await append(job, text(1, 'a', { step: 'a' }), line(2, 'kept', { step: 'a' }));
  await drop();
  await drop();
  expect(await watch(job, 1, 1)).toMatchObject({ reset: false });
  await append(job, text(3, 'b', { step: 'a' }));
  await drop();
  expect(await watch(job, 1, 3)).toMatchObject({ reset: true, resets: 2, chunks: [] });
  expect(await logs(job)).toMatchObject({ lines: [{ message: 'kept' }] });
  expect(await watch(other)).toMatchObject({ resets: 0, chunks: [{ value: 'a' }] });
});

test('a reader who is ahead of the database starts over, and one at the end does not', async () => {
  const job = await scene.start();
  await append(job, text(1, 'a'));
  expect(await watch(job, 0, 1)).toMatchObject({ reset: false, chunks: [], position: 1 });
  expect(await watch(job, 0, 2)).toMatchObject({ reset: true, chunks: [{ value: 'a' }] });
});

test('a reader gets the last 50 characters of each stream that goes on', async () => {
  const job = await scene.start();
  const notes = { name: 'notes' };
  await append(
    job,
    text(1, 'n', notes),
    text(2, 'a'.repeat(60)),
    text(3, 'b'),
    text(4, 'c'),
    text(5, 'd', notes),
  );
  expect(await watch(job, 0, 3)).toHaveProperty('before', {
    notes: 'n',
    text: `${'a'.repeat(49)}b`,
  });
});

test('the result comes only with the last page', async () => {
  const job = await scene.start();
  await append(job, ...[1, 2, 3].map((seq) => text(seq, 'x'.repeat(180_000))), text(4, 'end'));
  await scene.call('complete', job, { ok: true });
  expect(await watch(job)).toMatchObject({ more: true, position: 3, result: null });
  expect(await watch(job, 0, 3)).toMatchObject({ more: false, result: { ok: true } });
});

test('a job is quiet since its last output, and has a due time only while it is pending', async () => {
  const job = await scene.start();
  await advanceClock(db.pool, '3 s');
  await append(job, text(1, 'a'));
  await advanceClock(db.pool, '2 s');
  expect(await watch(job)).toHaveProperty('quiet_ms', expect.closeTo(2000, -2));
  expect(await watch(job)).toHaveProperty('due_ms', null);
  await scene.waitFor(job);
  expect(await watch(job)).toHaveProperty('due_ms', expect.closeTo(5000, -2));
});
