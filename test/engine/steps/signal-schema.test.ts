import { expect, test } from 'vitest';
import * as z from 'zod';

import { defineJob } from '../../../functions/package/index.ts';
import { runOnce } from '../../../functions/package/testing.ts';
import { useApp } from '../../support/app.ts';
import { withJobs } from '../../support/with-jobs.ts';

const schema = z.object({ cents: z.coerce.number() }).default({ cents: 0 });
const sale = defineJob({
  type: 'sale',
  run: async (_job, ctx) => (await ctx.waitFor('offer', { schema }))?.payload.cents,
});
const { jobs, work } = withJobs(await useApp({ jobs: [sale] }));

async function offer(id: string, payload: unknown) {
  await jobs.sendSignal(id, 'offer', payload);
  await work('sale');
  return await jobs.get(id);
}

test.each([
  [{ cents: '5' }, 5],
  [undefined, 0],
])('the handler gets what the schema makes of %j', async (payload, result) => {
  const { id } = await jobs.enqueue(sale);
  expect(await offer(id, payload)).toMatchObject({ result });
});

test('a signal that does not fit needs a person, who can let the job wait again', async () => {
  const { id } = await jobs.enqueue(sale);
  expect(await offer(id, { cents: 'many' })).toMatchObject({
    state: 'escalated',
    error: { message: expect.stringContaining('payload.cents') as string },
  });
  await jobs.retry(id, { fromStep: 'offer' });
  expect(await offer(id, { cents: 7 })).toMatchObject({ result: 7 });
});

test('a wait rejects an option that it would ignore', async () => {
  const job = defineJob({
    type: 'a',
    run: (_job, ctx) => ctx.waitFor('a', { match: 'id' } as object),
  });
  await expect(runOnce(job)).rejects.toThrow('"match" is not an option of waitFor');
});
