/** What happens to one job of a batch doesn't fail or hide another. */
// @module-tag slow
import { setTimeout as delay } from 'node:timers/promises';
import { expect, test } from 'vitest';

import { defineJob, PermanentError } from '../../../functions/package/index.ts';
import type { BatchContext, BatchJob } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { currentHandler } from '../../../shared/jobs/current-handler.ts';
import { createBatchCall } from '../../../shared/worker/batch.ts';
import { useApp } from '../../support/app.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { SkippingClock } from '../../support/skipping-clock.ts';

type Pair = [BatchJob<undefined>, BatchJob<undefined>];

let script: (pair: Pair, ctx: BatchContext) => Promise<unknown>;
const next = defineJob({ type: 'next' });
const batch = defineJob({
  type: 'batch',
  lease: '1 s',
  maxAttempts: 1,
  runBatch: async (all, ctx) => {
    if (all.length === 2) await script(all as Pair, ctx);
  },
});
const { pool } = (await useApp()).database;
const start = () => leasehold({ jobs: [batch, next], database: pool, logger: new RecordingLog() });
let jobs: ReturnType<typeof start>;

/** Runs a batch of two jobs, and returns their states. A job that is released succeeds alone. */
async function runPair(handler: typeof script): Promise<unknown[]> {
  jobs = start();
  let ids: string[] = [];
  script = (pair, ctx) => ((ids = pair.map(({ id }) => id)), handler(pair, ctx));
  await jobs.enqueue([batch.job(), batch.job()]);
  await jobs.runDue();
  await jobs.runDue();
  return await Promise.all(ids.map(async (id) => (await jobs.get(id))?.state));
}

const untilAborted = (signal: AbortSignal) => delay(60_000, undefined, { signal });

test.each<[string, (job: Pair[0]) => Promise<unknown>]>([
  ['wraps the reason of its signal', (job) => untilAborted(job.context.signal)],
  [
    'throws an error of its own for its signal',
    (job) => untilAborted(job.context.signal).catch(() => Promise.reject(new Error('canceled'))),
  ],
  [
    'wraps the error of its enqueue',
    (job) =>
      job.context.enqueue(next).catch((cause) => Promise.reject(new Error('Not sent.', { cause }))),
  ],
])('the cancel of one job fails no other if a library %s', async (_how, work) => {
  const states = await runPair(async ([first]) => {
    await jobs.cancel(first.id);
    await work(first);
  });
  expect(states).toEqual(['cancelled', 'succeeded']);
});

test("a cancel that the handler can't have noticed doesn't hide the batch's own error", async () => {
  const states = await runPair(async ([first]) => {
    await jobs.cancel(first.id);
    await expect.poll(async () => (await jobs.get(first.id))?.state).toBe('cancelled');
    throw new PermanentError('The index is gone.', { code: 'gone' });
  });
  expect(states).toEqual(['cancelled', 'dead']);
});

test("a job that has called `finish` doesn't hide the cancel of the other from the batch's signal", async () => {
  let wasAborted = false;
  const states = await runPair(async ([first, second], { signal }) => {
    await first.context.finish(pool, async () => undefined);
    await jobs.cancel(second.id);
    await delay(5000, undefined, { signal }).catch(() => (wasAborted = true));
  });
  expect([wasAborted, ...states]).toEqual([true, 'succeeded', 'cancelled']);
});

test('the failure of one job rolls back no transaction while the other is running', async () => {
  const clock = new SkippingClock();
  const call = createBatchCall(['a', 'b']);
  const opened = Promise.withResolvers<AbortSignal | undefined>();
  const hang = () =>
    currentHandler
      .get()
      ?.lease?.appTransactions?.guard((signal) => new Promise(() => opened.resolve(signal)));
  for (const id of ['a', 'b'])
    void call.join(hang, {
      job: { id } as never,
      context: {} as never,
      ports: { clock, timer: clock.timer, log: new RecordingLog() },
      signal: new AbortController().signal,
      hasReadSignal: () => false,
      toSharedContext: () => ({}) as never,
    });
  const signal = await opened.promise;
  const isAbortedAfterEnd = async () => {
    call.end(false);
    clock.skip(30_000);
    await clock.timer.sleep(0);
    return signal?.aborted;
  };
  expect([await isAbortedAfterEnd(), await isAbortedAfterEnd()]).toEqual([false, true]);
});

test.each([
  [[{ itemIdentifier: '1' }], 'dead'],
  [[], 'succeeded'],
])("a batch that returns SQS's batchItemFailures %j ends as %s", async (batchItemFailures, end) => {
  const ported = defineJob({
    type: 'sqs',
    maxAttempts: 1,
    runBatch: () => ({ batchItemFailures }),
  });
  const app = leasehold({ jobs: [ported], database: pool, logger: new RecordingLog() });
  const added = await app.enqueue(ported);
  await app.runDue();
  const job = await app.get(added);
  expect([job?.state, /job\.fail/.test(JSON.stringify(job))]).toEqual([end, end === 'dead']);
});
