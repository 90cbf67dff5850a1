import { expect, test } from 'vitest';
import { z } from 'zod';
import { defineJob } from '../../../functions/package/index.ts';
import { makeDue } from '../../support/sql/lease-core.ts';
import { useApp } from '../../support/app.ts';
import { withJobs } from '../../support/with-jobs.ts';

let fits = true;
let charges = 0;
const order = defineJob({
  type: 'order',
  schema: z.object({ cents: z.number().refine(() => fits, 'must be text') }),
  run: async ({ payload }, ctx) => {
    if (payload.cents === 0) throw new Error('Down.');
    await ctx.step('charge', () => (charges += 1));
    await ctx.waitFor('shipped');
  },
});
const fixture = withJobs(await useApp({ jobs: [order] }));
const { app, jobs } = fixture;
const run = async () => (await fixture.work('order')).body;

test('a half-done job whose payload no longer fits needs a person, and then continues', async () => {
  fits = true;
  const { id } = await jobs.enqueue(order, { cents: 5 });
  await run();
  fits = false;
  await jobs.sendSignal(id, 'shipped');
  expect(await run()).toMatchObject({ outcome: 'escalated' });
  expect((await jobs.get(id))?.error?.message).toMatch(/cents: must be text.*send the job back/);

  fits = true;
  await app.database.pool.query(
    `select leasehold.send_back(job_id, 'maria', fencing_token, 'Deployed.')
     from leasehold.claim_as_person('maria', gen_random_uuid())`,
  );
  expect(await run()).toMatchObject({ outcome: 'succeeded' });
  expect(charges).toBe(1);
});

test('a job without steps whose payload no longer fits is dead', async () => {
  fits = true;
  const { id } = await jobs.enqueue(order, { cents: 0 });
  await run();
  fits = false;
  await makeDue(app.database.pool, id);
  expect(await run()).toMatchObject({ outcome: 'dead', code: 'invalid_payload' });
});
