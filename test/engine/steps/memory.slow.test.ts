/** A job that would fill its host's memory is slowed down or refused, before it does. */
import v8 from 'node:v8';
import { expect, onTestFinished, test, vi } from 'vitest';

import { defineJob, unchecked } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const MIB = 1024 * 1024;
const db = await useDatabase({ clock: 'running' });

function limitHeap(bytes: number): void {
  const statistics = { ...v8.getHeapStatistics(), heap_size_limit: bytes };
  const spy = vi.spyOn(v8, 'getHeapStatistics').mockReturnValue(statistics);
  onTestFinished(() => spy.mockRestore());
}

test.for([
  [64, { state: 'succeeded', result: 4 }],
  [
    32,
    { state: 'dead', error: { code: 'too_many_steps', message: expect.stringContaining('8 MiB') } },
  ],
] as const)('a join of 12 MiB in a heap of %i MiB', async ([heap, end]) => {
  limitHeap(heap * MIB);
  const part = defineJob({ type: 'part', schema: unchecked(), run: () => 'x'.repeat(3 * MIB) });
  const whole = defineJob({
    type: 'whole',
    run: async (_, ctx) => {
      await ctx.spawn(
        'parts',
        [1, 2, 3, 4].map((n) => part.job(n)),
      );
      return (await ctx.join('parts')).length;
    },
  });
  const jobs = leasehold({ jobs: [part, whole], database: db.pool, logger: new RecordingLog() });
  const { id } = await jobs.enqueue(whole);
  await jobs.runDue();
  expect(await jobs.get(id)).toMatchObject(end);
});

test.for([
  [40_000_000, 1000],
  [4_000_000_000, 1500],
] as const)(
  'a heap of %i bytes runs %i of 1,500 steps at once, and then the rest',
  async ([heap, most]) => {
    limitHeap(heap);
    let [running, peak] = [0, 0];
    const work = async (): Promise<void> => {
      peak = Math.max(peak, (running += 1));
      await new Promise((resolve) => setTimeout(resolve, 20));
      running -= 1;
    };
    const wide = defineJob({
      type: 'wide',
      run: async (_, ctx) =>
        (await Promise.all(Array.from({ length: 1500 }, (_, at) => ctx.step(`s${at}`, work))))
          .length,
    });
    const jobs = leasehold({ jobs: [wide], database: db.pool, logger: new RecordingLog() });
    const { id } = await jobs.enqueue(wide);
    await jobs.runDue();
    expect(await jobs.get(id)).toMatchObject({ state: 'succeeded', result: 1500, attempts: 1 });
    expect(peak).toBe(most);
  },
);
