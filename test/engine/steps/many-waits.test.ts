/** With more than a few waits, `leasehold.wait` reads only those that may be over. */
import { expect, test } from 'vitest';

import { advanceClock } from '../../support/clock.ts';
import { useFlowApp } from '../../support/flow-app.ts';

const { add, run, resultOf, jobs, pool } = await useFlowApp();

test('many waits end in the order of their signals and times, however late the job resumes', async () => {
  const id = await add(async (ctx) => {
    const order: string[] = [];
    await Promise.all([
      ...['a', 'b', 'c', 'd', 'e', 'f', 'g'].map((name) =>
        ctx.waitFor(name).then(() => order.push(name)),
      ),
      ctx.sleep('nap', '1 min').then(() => order.push('nap')),
    ]);
    return order.join(' ');
  });
  await run();
  for (const name of ['stray', 'f', 'f', 'f', 'b', 'g']) await jobs.sendSignal(id, name);
  await advanceClock(pool, '2 min');
  for (const name of ['a', 'e', 'd', 'c']) await jobs.sendSignal(id, name);
  await run();
  expect(await resultOf(id)).toBe('f b g nap a e d c');
});
