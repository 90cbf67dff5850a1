/** A process with two queues: one works through a backlog, and the other runs the healthy jobs that are timed. */
import { setTimeout as sleep } from 'node:timers/promises';
import type * as Core from '../../../functions/package/index.ts';
import type * as Node from '../../../functions/package/node.ts';
import { serveCommands } from '../support/app-process.ts';
import { importPeer } from '../support/peer-module.ts';
import { SILENT_LOGGER } from '../support/silent-logger.ts';
import type { Row } from './rows.ts';

export interface AppOptions {
  readonly row: Row;
  /** The size of the backlog. */
  readonly jobs: number;
  /** How long the backlog runs before the first sample, so that the prefetch has grown and reports could pile up. */
  readonly warmUpSeconds: number;
  /** No sample begins after this time. */
  readonly seconds: number;
}

export type Commands = typeof commands;

const SLOTS = 10;
const JOB_MS = 5;
const LIST_SIZE = 2000;
const MAX_GAP_MS = 40;
/** Longer than any run, so that each job of the backlog starts only once. */
const LATER = '10 min';

const { row, jobs: size, warmUpSeconds, seconds } = JSON.parse(process.argv[2] ?? '') as AppOptions;
const { defineJob, PermanentError, RetryAfter, Snooze } =
  await importPeer<typeof Core>('leasehold');
const { leasehold } = await importPeer<typeof Node>('leasehold/node');
const backlogBegan = Promise.withResolvers<void>();
let healthyRan = Promise.withResolvers<void>();

const declared = { type: 'backlog', backoff: LATER } as const;
const single = defineJob({
  ...declared,
  run: async (_, ctx) => {
    await work();
    if (row === 'fails') refuse();
    if (row === 'dies' || row === 'children-die') throw new PermanentError('No such account.');
    if (row === 'snoozes') throw new Snooze(LATER);
    if (row === 'throttled') throw new RetryAfter(LATER);
    if (row === 'sleeps') await ctx.sleep('nap', LATER);
    if (row === 'step-fails') await ctx.step('call', refuse);
  },
});
const batched = defineJob({ ...declared, batchSize: 10, runBatch: () => work().then(refuse) });
const healthy = defineJob({
  type: 'healthy',
  run: async (_, ctx) => {
    for (const name of ['a', 'b', 'c']) await ctx.step(name, () => 1);
    healthyRan.resolve();
  },
});

const commands = {
  fill: async () => {
    // This definition has no handler, so `runDue` runs only the parents.
    const waiting = defineJob(declared);
    const list = Array.from({ length: LIST_SIZE }, () => waiting.job());
    const parent = defineJob({
      type: 'parent',
      run: async (_, ctx) => {
        await ctx.spawn('all', list);
        await ctx.join('all');
      },
    });
    const producer = leasehold({ jobs: [waiting, parent] });
    // Children take longer to add and to end, so fewer are enough.
    const wanted = row === 'children-die' ? 0.4 * size : size;
    for (let added = 0; added < wanted; added += LIST_SIZE) {
      if (row === 'children-die') await producer.enqueue(parent).then(() => producer.runDue());
      else await producer.enqueue(list);
    }
  },
  start: async () => {
    await jobs.start({ concurrency: SLOTS });
    if (row !== 'none') await backlogBegan.promise;
    await sleep(warmUpSeconds * 1000);
  },
  /** Runs healthy jobs one after another. Both times of a sample count from the call of `enqueue`. */
  sample: async () => {
    const samples: { enqueueMs: number; jobMs: number }[] = [];
    const until = performance.now() + seconds * 1000;
    do {
      // The gaps are random, so that they don't keep step with the claims.
      await sleep(MAX_GAP_MS * Math.random());
      healthyRan = Promise.withResolvers();
      const begun = performance.now();
      await jobs.enqueue(healthy);
      const enqueueMs = performance.now() - begun;
      await healthyRan.promise;
      samples.push({ enqueueMs, jobMs: performance.now() - begun });
    } while (performance.now() < until);
    return samples;
  },
};
const jobs = leasehold({
  jobs: [row === 'batch-fails' ? batched : single, healthy],
  logger: SILENT_LOGGER,
});
serveCommands(commands);

function work(): Promise<void> {
  backlogBegan.resolve();
  return sleep(JOB_MS);
}

function refuse(): never {
  throw new Error('connect ECONNREFUSED');
}
