/** There is no cron and no sweep here, so a missing wake-up leaves the job waiting. */
import { uuidv7 } from 'uuidv7';
import { expect, test } from 'vitest';

import { createJobs } from '../../../functions/app/jobs.ts';
import { defineJob } from '../../../functions/package/index.ts';
import { useDatabase } from '../../support/fixture.ts';
import { createFunctionHost } from '../dispatch/support/function-host.ts';
import { double } from '../../support/flow-app.ts';

let reached = '';
let lateChild = '';
const flow = defineJob({
  type: 'flow',
  run: async (_job, ctx) => {
    await ctx.sleep('rest', '1 hour');
    await ctx.spawn('soon', [double.job(1), double.job(-1, { delay: '5 s' })]);
    reached = 'spawned';
    await ctx.join('soon', { onDeadChild: 'continue' });
    reached = 'joined';
    await ctx.waitFor('go');
    reached = 'signalled';
    await ctx.askPerson('ask', 'Ship?');
    [lateChild = ''] = await ctx.spawn('late', [double.job(1, { delay: '1 day' })]);
    reached = 'answered';
    await ctx.join('late', { onDeadChild: 'continue' });
    reached = 'end';
  },
});
const db = await useDatabase({ clock: 'shared' });
const host = createFunctionHost(db, { jobs: [flow, double], sweepMs: null });

async function reachedAfter(ms: number): Promise<string> {
  await host.app.backgroundDone();
  await host.pass(ms, { cron: false });
  return reached;
}

test('a time, a child, a signal, an answer and a cancelled child each wake the job', async () => {
  const jobs = createJobs({ deps: async () => host.deps });
  const { id } = await jobs.enqueue(flow);
  expect(await reachedAfter(3_599_000)).toBe('');
  // The dispatcher rounds its alarm up to the next millisecond.
  expect(await reachedAfter(1002)).not.toBe('');
  expect(await reachedAfter(6000)).toBe('joined');
  await reachedAfter(600_000);
  await jobs.sendSignal(id, 'go');
  expect(await reachedAfter(0)).toBe('signalled');
  await reachedAfter(600_000);
  const claim = { as_person: true, claim_id: uuidv7() };
  const claimed = await host.call('POST', '/v1/claims', { body: claim });
  const [held] = claimed.body['jobs'] as [{ id: string; fencing_token: string }];
  const body = { fencing_token: held.fencing_token, result: 'yes' };
  await host.call('POST', `/v1/leases/${held.id}/complete`, { body });
  expect(await reachedAfter(300)).toBe('answered');
  await reachedAfter(600_000);
  await jobs.cancel(lateChild);
  expect(await reachedAfter(300)).toBe('end');
});
