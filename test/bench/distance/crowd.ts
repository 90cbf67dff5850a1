/** Many streaming jobs in one process, each with a watcher, and beside them an unrelated job now and then. */
import { setTimeout as sleep } from 'node:timers/promises';
import type * as Core from '../../../functions/package/index.ts';
import type * as Node from '../../../functions/package/node.ts';
import { SLOTS, type Payload } from './rows.ts';

const WORD_MS = 100;
const PROBE_MS = 1000;
/** After the jobs should have ended, watchers and unrelated jobs get this much more time. */
const GRACE_MS = 20_000;

export interface CrowdSize {
  readonly length: number;
  readonly seconds: number;
}

export interface CrowdResult {
  /** Jobs whose attempt was aborted, or that started again. */
  readonly lost: number;
  /** Watchers that saw their job succeed. */
  readonly served: number;
  /** From enqueue to start of each unrelated job, in ms. One that never started counts with its wait so far. */
  readonly waits: readonly number[];
}

export async function runCrowd(
  { defineJob, unchecked }: typeof Core,
  leasehold: typeof Node.leasehold,
  { length, seconds }: CrowdSize,
): Promise<CrowdResult> {
  const started = new Set<number>();
  const lost = new Set<number>();
  const addedAt: number[] = [];
  const startedAt: number[] = [];
  const streaming = defineJob({
    type: 'streaming',
    schema: unchecked<Payload>(),
    timeout: '10 min',
    run: async ({ payload: { index } }, ctx) => {
      (started.has(index) ? lost : started).add(index);
      const until = performance.now() + seconds * 1000;
      while (performance.now() < until && !ctx.signal.aborted) {
        ctx.stream('word ');
        await sleep(WORD_MS);
      }
      if (ctx.signal.aborted) lost.add(index);
    },
  });
  const unrelated = defineJob({
    type: 'unrelated',
    schema: unchecked<Payload>(),
    run: ({ payload }) => void (startedAt[payload.index] ??= performance.now()),
  });
  const jobs = leasehold({ jobs: [streaming, unrelated] });
  await jobs.start({ concurrency: length + SLOTS });
  const added = await Promise.all(
    Array.from({ length }, (_, index) => jobs.enqueue(streaming, { index })),
  );
  let served = 0;
  const watchers = Promise.allSettled(
    added.map(async ({ id }) => {
      let last: string | undefined;
      for await (const { state } of jobs.watch(id)) last = state;
      if (last === 'succeeded') served += 1;
    }),
  );
  const probes = Array.from({ length: (seconds * 1000) / PROBE_MS }, async (_, index) => {
    await sleep((index + 1) * PROBE_MS);
    addedAt[index] = performance.now();
    await jobs.result(await jobs.enqueue(unrelated, { index }), { timeout: '1 min' });
  });
  await Promise.race([Promise.allSettled([watchers, ...probes]), sleep(seconds * 1000 + GRACE_MS)]);
  const waits = addedAt.map((at, index) => (startedAt[index] ?? performance.now()) - at);
  return { lost: lost.size, served, waits };
}
