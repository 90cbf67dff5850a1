/** A cancel by id or key reaches a dead or escalated job, so that no later Retry runs it. */
// @module-tag slow
import { expect, test } from 'vitest';
import { z } from 'zod';

import { defineJob, Escalate, PermanentError } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { callValue } from '../../../shared/database/call-sql.ts';
import { advanceAllClocks, NO_GRACE } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const db = await useDatabase();

function createShop() {
  const seen: string[] = [];
  const refund = defineJob({ type: 'refund', run: () => void seen.push('refund') });
  const ship = defineJob({
    type: 'ship',
    schema: z.enum(['dead', 'escalated', 'saga', 'step']),
    run: async ({ payload }, ctx) => {
      if (payload === 'saga') await ctx.step('charge', () => undefined, { undo: refund.job() });
      if (payload === 'step') await ctx.step('pack', () => undefined);
      throw payload === 'escalated'
        ? new Escalate('Which address?')
        : new PermanentError('No stock.');
    },
    onCancel: () => void seen.push('onCancel'),
  });
  const other = defineJob({ type: 'other', queue: 'ship', run: () => undefined });
  const logger = new RecordingLog();
  const jobs = leasehold({ database: db.pool, logger, ...NO_GRACE, jobs: [ship, refund, other] });
  const addStopped = async (
    how: 'dead' | 'escalated' | 'saga' | 'step',
    options: object = { dedupKey: '17' },
  ) => {
    const { id } = await jobs.enqueue(ship, how, options);
    if ('debounce' in options) await advanceAllClocks(db.pool, '2 s');
    await jobs.runDue();
    return id;
  };
  const states = async (...ids: string[]) =>
    await Promise.all(ids.map(async (id) => (await jobs.get(id))?.state));
  return { jobs, ship, other, seen, addStopped, states, key: { job: ship, dedupKey: '17' } };
}

const WAYS = ['id', 'list', 'dedupKey', 'uniqueKey', 'debounceKey', 'tx', 'SQL'] as const;

test.for(WAYS.flatMap((way) => [[way, 'dead'] as const, [way, 'escalated'] as const]))(
  'a cancel by %s ends a job that is %s, and Retry finds nothing',
  async ([way, state]) => {
    const { jobs, ship, seen, addStopped, states, key } = createShop();
    const debounce = { key: '17', wait: '1 s' };
    const id = await addStopped(
      state,
      way === 'debounceKey' ? { debounce } : { dedupKey: '17', uniqueKey: '17' },
    );
    expect(await states(id)).toEqual([state]);
    const cancels = {
      id: () => jobs.cancel(id),
      list: () => jobs.cancel([id, key]),
      dedupKey: () => jobs.cancel(key),
      uniqueKey: () => jobs.cancel({ job: ship, uniqueKey: '17' }),
      debounceKey: () => jobs.cancel({ job: ship, debounceKey: '17' }),
      tx: () => jobs.transaction(db.pool, (tx) => jobs.cancel(key, { tx })),
      SQL: async () => ({
        count: Number(
          (await callValue(db.sql, 'cancel', { job_id: id, actor: 'a' })) === 'cancelled',
        ),
      }),
    };
    expect(await cancels[way]()).toMatchObject({ count: 1 });
    await jobs.runDue();
    expect(await states(id)).toEqual(['cancelled']);
    expect(await jobs.retry(id)).toMatchObject({ count: 0 });
    expect(seen).toEqual(['onCancel']);
    const { rows } = await db.pool.query(
      `select from leasehold.queue_events where type like '%cancel%'`,
    );
    expect(rows).toHaveLength(1);
  },
);

test('a key cancels all of its dead jobs, and no others', async () => {
  const { jobs, other, addStopped, states, key } = createShop();
  const ids = [
    await addStopped('dead'),
    await addStopped('escalated'),
    await addStopped('dead', { dedupKey: '18' }),
  ];
  expect(await jobs.cancel({ job: other, dedupKey: '17' })).toMatchObject({ outcome: 'not_found' });
  ids.push((await jobs.enqueue(other, undefined, { dedupKey: '17', delay: '1 h' })).id);
  expect(await jobs.cancel(key)).toMatchObject({ outcome: 'cancelled', count: 2 });
  expect(await states(...ids)).toEqual(['cancelled', 'cancelled', 'dead', 'scheduled']);
});

test("a live job with the key goes first, so last month's dead job is kept", async () => {
  const { jobs, ship, addStopped, states, key } = createShop();
  const dead = await addStopped('dead');
  const { id } = await jobs.enqueue(ship, 'dead', { dedupKey: '17', delay: '1 h' });
  expect(await jobs.cancel(key)).toMatchObject({ id, count: 1 });
  expect(await states(dead, id)).toEqual(['dead', 'cancelled']);
});

test('a filter and a rolled-back transaction leave a dead job alone', async () => {
  const { jobs, addStopped, states, key } = createShop();
  const id = await addStopped('dead');
  await jobs.cancelMany({ where: { queue: 'ship' } });
  await jobs.cancelMany({ where: { queue: 'ship', dedupKey: '17' } });
  const failing = jobs.transaction(db.pool, async (tx) => {
    await jobs.cancel(key, { tx });
    throw new Error('Rolled back.');
  });
  await expect(failing).rejects.toThrow('Rolled back.');
  await jobs.runDue();
  expect(await states(id)).toEqual(['dead']);
});

test('a job that is retried before the cancel commits does not run', async () => {
  const { jobs, addStopped, states } = createShop();
  const id = await addStopped('dead', {});
  await jobs.transaction(db.pool, async (tx) => {
    expect(await jobs.cancel(id, { tx })).toMatchObject({ outcome: 'cancel_requested' });
    expect(await jobs.retry(id, { tx: null })).toMatchObject({ outcome: 'retried' });
  });
  await jobs.runDue();
  expect(await states(id)).toEqual(['cancelled']);
});

test('unlessStarted spares a dead job only if it has recorded a step', async () => {
  const { jobs, addStopped } = createShop();
  const ids = [await addStopped('dead'), await addStopped('step')];
  const { results } = await jobs.cancel(ids, { unlessStarted: true });
  expect(results.map(({ outcome }) => outcome)).toEqual(['cancelled', 'already_started']);
});

test.for([false, true])(
  'the undo of a dead saga still runs once (in a transaction: %s)',
  async (inTx) => {
    const { jobs, seen, addStopped, states, key } = createShop();
    await jobs.queues.pause('refund');
    const id = await addStopped('saga');
    expect(seen).toEqual([]);
    const done = await (inTx
      ? jobs.transaction(db.pool, (tx) => jobs.cancel(key, { tx }))
      : jobs.cancel(key));
    expect(done.undos ?? 0).toBe(0); // It started when the job died.
    await jobs.queues.resume('refund');
    await jobs.runDue();
    expect([seen.toSorted(), await states(id)]).toEqual([['onCancel', 'refund'], ['cancelled']]);
  },
);
