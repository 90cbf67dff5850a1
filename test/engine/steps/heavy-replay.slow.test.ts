import { expect, test } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import type { JobContext } from '../../../functions/package/index.ts';
import { withLimits } from '../limits/support/with-limits.ts';
import { useDatabase } from '../../support/fixture.ts';

const { createApp } = withLimits(await useDatabase());
const ROUNDS = 16;

async function runRound(ctx: Pick<JobContext, 'step' | 'sleep'>, round: number): Promise<void> {
  await ctx.step(`read ${round}`, () => 'x'.repeat(60_000));
  await ctx.sleep(`pause ${round}`, '10 s');
}

test('a job whose replays read much is pointed to ctx.loop once, which cures it', async () => {
  const plain = defineJob({
    type: 'plain',
    run: async (_, ctx) => {
      for (let round = 0; round < ROUNDS; round += 1) await runRound(ctx, round);
    },
  });
  const looping = defineJob({
    type: 'looping',
    run: (_, ctx) =>
      ctx.loop('all', 0, (round, iteration) => runRound(iteration, round).then(() => round + 1)),
  });
  const { jobs, pass, log } = createApp([plain, looping], []);
  await jobs.enqueue([plain.job(), looping.job()]);
  for (let round = 0; round <= ROUNDS; round += 1) await pass('11 s');
  expect(log.lines.filter(({ event }) => event === 'heavy_replay')).toMatchObject([
    { fields: { type: 'plain', advice: expect.stringContaining('ctx.loop') as unknown } },
  ]);
});
