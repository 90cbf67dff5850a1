import { expect, test, vi } from 'vitest';
import * as z from 'zod';

import { defineJob } from '../../../functions/package/index.ts';
import { useApp } from '../../support/app.ts';
import { withJobs } from '../../support/with-jobs.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const reader = defineJob({
  type: 'reader',
  schema: z.enum(['reads none', 'reads one', 'finishes']),
  run: async ({ payload }, ctx): Promise<void> => {
    if (payload === 'reads one') await ctx.waitFor('item');
    if (payload === 'finishes') await ctx.finish(pool, async () => null);
  },
});
const { app, jobs, work } = withJobs(await useApp({ jobs: [reader] }));
const { pool } = app.database;

async function noted({ id }: { id: string }): Promise<unknown[]> {
  const { rows } = await pool.query<{ details: unknown }>(
    `select details from leasehold.job_events where job_id = $1 and type = 'signals_unread' order by id`,
    [id],
  );
  return rows.map(({ details }) => details);
}

test.each([
  ['reads one', 1, []],
  ['reads one', 3, [2]],
  ['reads none', 1, [1]],
  ['finishes', 2, [2]],
] as const)(
  'a job that %s, with %i signals, has %j unread in its history and the log',
  async (how, sent, counts) => {
    const job = await jobs.enqueue(reader, how);
    for (let n = 0; n < sent; n += 1) await jobs.sendSignal(job, 'item');
    const log = new RecordingLog();
    const warn = vi.spyOn(log, 'warn');
    await work('reader', { log });
    expect(await noted(job)).toEqual(counts.map((count) => ({ name: 'item', count })));
    const advice = expect.stringContaining('docs/guides/digests.md') as string;
    expect(warn.mock.calls).toMatchObject(
      counts.map((count) => ['signals_unread', { count, advice }]),
    );
  },
);

test('a cancel notes unread signals too', async () => {
  const job = await jobs.enqueue(reader, 'reads one');
  await jobs.sendSignal(job, 'other');
  await jobs.cancel(job);
  expect(await noted(job)).toEqual([{ name: 'other', count: 1 }]);
});

test('a signal whose transaction commits after the end is noted then', async () => {
  const job = await jobs.enqueue(reader, 'reads none');
  await jobs.sendSignal(job, 'item');
  await jobs.transaction(pool, async (tx) => {
    await jobs.sendSignal(job, 'item', null, { tx });
    await work('reader');
  });
  await pool.query('select leasehold.wake_parents()');
  expect(await noted(job)).toEqual([
    { name: 'item', count: 1 },
    { name: 'item', count: 1 },
  ]);
});
