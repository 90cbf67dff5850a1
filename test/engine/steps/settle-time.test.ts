/** Nobody can cut short the time that a step gives its last request to arrive. */
import { beforeEach, describe, expect, test } from 'vitest';

import { defineJob, TransientError } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { advanceClock, NO_GRACE } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const { pool } = await useDatabase();
let calls;
let hasArrived;
beforeEach(() => {
  [calls, hasArrived] = [[], false];
});

const timeOut = (name) => () => {
  calls.push(name);
  throw new TransientError('No response.');
};
const find = () => (hasArrived ? 'charge' : undefined);
const charge = (ctx, options) =>
  ctx.step('card', timeOut('card'), { maxAttempts: 1, backoff: '1 h', ...options });
const refund = defineJob({ type: 'refund', find, run: () => void calls.push('refund') });

async function start(run) {
  const pay = defineJob({ type: 'pay', maxAttempts: 1, run: (_, ctx) => run(ctx) });
  const logger = new RecordingLog();
  const jobs = leasehold({ ...NO_GRACE, database: pool, logger, jobs: [pay, refund] });
  const { id } = await jobs.enqueue(pay);
  await jobs.runDue();
  return { jobs, id };
}

async function arrive(jobs) {
  await jobs.runDue();
  hasArrived = true;
  await advanceClock(pool, '61 s');
  await jobs.runDue();
}

const HURRIES = {
  runRetries: async (jobs) => (await jobs.runRetries({ where: { queue: 'pay' } })).count === 1,
  reschedule: async (jobs, id) =>
    (await jobs.reschedule(id, { runAt: new Date(0) })).outcome === 'rescheduled',
};

describe.each(Object.keys(HURRIES))('%s', (name) => {
  const hurry = HURRIES[name];

  test('leaves the last check where it is, so that card and wallet do not both pay', async () => {
    const { jobs, id } = await start((ctx) =>
      charge(ctx, { check: find }).catch(() => ctx.step('wallet', () => calls.push('wallet'))),
    );
    const hasHurried = await hurry(jobs, id);
    await arrive(jobs);
    expect([calls, hasHurried]).toEqual([['card'], false]);
    expect(await jobs.get(id)).toMatchObject({ state: 'succeeded' });
  });

  test('still ends the backoff of a checked step that has attempts left', async () => {
    const { jobs, id } = await start((ctx) => charge(ctx, { check: find, maxAttempts: 2 }));
    expect(await hurry(jobs, id)).toBe(true);
    await jobs.runDue();
    expect(calls).toEqual(['card', 'card']);
  });

  test('ends the backoff of one branch, while the other settles', async () => {
    const { jobs, id } = await start((ctx) =>
      Promise.all([
        charge(ctx, { check: find }).catch(() => calls.push('wallet')),
        ctx.step('mail', timeOut('mail'), { maxAttempts: 3, backoff: '1 h' }),
      ]),
    );
    expect(await hurry(jobs, id)).toBe(true);
    await arrive(jobs);
    expect(calls.toSorted()).toEqual(['card', 'mail', 'mail']);
  });
});

test('an undo cannot be brought forward before the request that it looks for', async () => {
  const { jobs } = await start((ctx) => charge(ctx, { undo: refund.job() }));
  const [undo] = (await jobs.list(refund)).jobs;
  const { outcome } = await jobs.reschedule(undo.id, { runAt: new Date(0) });
  await arrive(jobs);
  expect([calls, outcome]).toEqual([['card', 'refund'], 'waiting']);
});

test('a job whose step settles can be postponed, or get another priority', async () => {
  const { jobs, id } = await start((ctx) => charge(ctx, { check: find }));
  expect(await jobs.reschedule(id, { priority: 'high' })).toMatchObject({ outcome: 'rescheduled' });
  expect(await jobs.reschedule(id, { delay: '1 h' })).toMatchObject({ outcome: 'rescheduled' });
  await arrive(jobs);
  expect(await jobs.get(id)).not.toMatchObject({ state: 'succeeded' });
  expect(await jobs.reschedule(id, { runAt: new Date(0) })).toMatchObject({
    outcome: 'rescheduled',
  });
  await jobs.runDue();
  expect(await jobs.get(id)).toMatchObject({ state: 'succeeded' });
});
