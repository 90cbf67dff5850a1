/** A job that adds a job with its own dedup key. */
import { describe, expect, test } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import type { EnqueueOptions, Job, JobContext } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { runOnce } from '../../../functions/package/testing.ts';
import { useApp } from '../../support/app.ts';
import type { Script } from '../../support/flow-app.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { withJobs } from '../../support/with-jobs.ts';

let script: Script;
const poll = defineJob({ type: 'poll', dedupKey: () => 'feed', run: (_job, ctx) => script(ctx) });
const { app, jobs, work } = withJobs(await useApp({ jobs: [poll] }));
const { pool } = app.database;

async function run() {
  const added = await jobs.enqueue(poll);
  await work('poll');
  return await jobs.get(added);
}

describe.each(
  Object.entries<(ctx: JobContext, options: EnqueueOptions) => Promise<unknown>>({
    alone: (ctx, options) => ctx.enqueue(poll, undefined, options),
    'in a list': (ctx, options) => ctx.enqueue([poll.job(undefined, options)]),
    'as a step': (ctx, options) => ctx.enqueue('next', poll, undefined, options),
    'in a step': (ctx, options) => ctx.step('next', () => ctx.enqueue(poll, undefined, options)),
    'in finish': (ctx, options) =>
      ctx.finish(pool, (tx) => ctx.enqueue(poll, undefined, { ...options, tx })),
  }),
)('%s', { tags: 'slow' }, (_name, addNext) => {
  test('fails permanently and names both cures, also in the test kit', async () => {
    script = (ctx) => addNext(ctx, { delay: '1 h' });
    const message = expect.stringMatching(/onDuplicate: 'replace'.*'return'/) as string;
    expect(await run()).toMatchObject({ state: 'dead', error: { message } });
    await expect(runOnce(poll)).rejects.toMatchObject({ failureClass: 'permanent', message });
  });

  test.each([
    ['replace', 1],
    ['return', 0],
  ] as const)('with %s, it adds %i', async (onDuplicate, count) => {
    script = (ctx) => addNext(ctx, { delay: '1 h', onDuplicate });
    expect(await run()).toMatchObject({ state: 'succeeded' });
    expect((await jobs.list({ state: 'scheduled' })).jobs).toHaveLength(count);
    expect((await runOnce(poll)).enqueued).toHaveLength(count);
  });
});

test("another job's key needs no onDuplicate", async () => {
  const other = poll.job(undefined, { dedupKey: 'other', delay: '1 h' });
  script = (ctx) => ctx.enqueue([other, other]);
  expect(await run()).toMatchObject({ result: [{ outcome: 'created' }, { outcome: 'duplicate' }] });
});

describe.each(['the batch', 'its first job', 'the app', 'a transaction'])(
  'in runBatch, through %s',
  { tags: 'slow' },
  (who) => {
    test.each([
      [{ dedupKey: 'a' }, /onDuplicate: 'replace'/],
      [{ dedupKey: 'b' }, /onDuplicate: 'replace'/],
      [{ dedupKey: 'b', onDuplicate: 'replace' }, /^created/],
      [{ dedupKey: 'b', onDuplicate: 'return' }, /^duplicate/],
      [{ dedupKey: 'outside' }, /^duplicate/],
    ] as const)('a successor with %j gets %s', async (options, expected) => {
      const answers: string[] = [];
      const feed: Job = defineJob({
        type: 'feed',
        runBatch: async ([first], ctx) => {
          const next = [feed.job(undefined, { ...options, delay: '1 h' })];
          const adder = { 'the batch': ctx, 'its first job': first?.context, 'the app': own }[who];
          const adding =
            adder?.enqueue(next) ?? own.transaction(pool, (tx) => ctx.enqueue(next, { tx }));
          answers.push(await adding.then(([added]) => String(added?.outcome), String));
        },
      });
      const own = leasehold({ jobs: [feed], database: pool, logger: new RecordingLog() });
      await own.enqueue(feed, undefined, { dedupKey: 'outside', delay: '1 h' });
      await own.enqueue(['a', 'b'].map((dedupKey) => feed.job(undefined, { dedupKey })));
      await own.runDue();
      expect(answers).toEqual([expect.stringMatching(expected)]);
    });
  },
);
