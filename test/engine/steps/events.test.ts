/** Events with a key wake and cancel jobs. */
import { neon } from '@neondatabase/serverless';
import { uuidv7 } from 'uuidv7';
import { beforeEach, expect, expectTypeOf, test } from 'vitest';

import { processInOrder, processOnce } from '../../../functions/package/inbox.ts';
import { defineEvent, defineJob, unchecked } from '../../../functions/package/index.ts';
import { rehearse, runOnce } from '../../../functions/package/testing.ts';
import { wakeParents } from '../../support/sql/step-calls.ts';
import { useApp } from '../../support/app.ts';
import { advanceAllClocks } from '../../support/clock.ts';
import { untilBlocked } from '../../support/locks.ts';
import { withJobs } from '../../support/with-jobs.ts';
import { double, NO_IDLE } from '../../support/flow-app.ts';
import type { Script } from '../../support/flow-app.ts';
import { userWith } from '../../support/database.ts';

type Order = { key: string; at?: Date };
const about = { schema: unchecked<Order>(), key: (data: Order) => data.key };
const paid = defineEvent({ type: 'paid', ...about });
const edited = defineEvent({ type: 'edited', ...about });
let script: Script;
let key: string;
const flow = defineJob({ type: 'flow', run: (_job, ctx) => script(ctx) });
const pay = defineJob({ type: 'pay', run: (_job, ctx) => ctx.publish(paid, { key }) });
const draft = defineJob({
  type: 'draft',
  on: [edited],
  cancelOn: [{ event: edited, key: (payload) => payload.key }],
  run: ({ payload }, ctx) => ctx.waitFor(edited, payload),
});
const { app, jobs, work, wakeUps } = withJobs(
  await useApp({ changesSchema: true, jobs: [flow, pay, draft, double] }),
);
const { pool, sql } = app.database;
beforeEach(async () => {
  key = uuidv7();
  script = (ctx) => ctx.waitFor(paid, { key, timeout: '1 day' });
});

const add = async () => (await jobs.enqueue(flow, undefined, { tx: null })).id;
const resultOf = async (id: string) => (await jobs.get(id))?.result;
const statesOf = (ids: string[]) => Promise.all(ids.map(async (id) => (await jobs.get(id))?.state));
async function expectRun(outcome: string, queue = 'flow'): Promise<void> {
  await wakeParents(sql);
  expect((await work(queue, NO_IDLE)).body).toMatchObject({ outcome });
}

test.each<[string, () => Promise<unknown>]>([
  ['publish', () => jobs.publish(paid, { key })],
  ['publish of a list', () => jobs.publish([paid.event({ key })])],
  ['a transaction', () => jobs.transaction(pool, (tx) => jobs.publish(paid, { key }, { tx }))],
  ['a list', () => jobs.transaction(neon(app.http.connectionString), [paid.event({ key })])],
  ['ctx.publish', () => jobs.enqueue(pay).then(() => work('pay'))],
])('%s wakes all jobs that wait for the key', async (_way, publish) => {
  const ids = [await add(), await add()];
  for (const _ of ids) await expectRun('suspended');
  await jobs.publish(paid, { key: 'another' });
  await expectRun('empty');
  await wakeUps();
  await publish();
  expect(await wakeUps()).not.toEqual([]);
  for (const _ of ids) await expectRun('succeeded');
  for (const id of ids) expect(await resultOf(id)).toEqual({ key });
});

test('events count once, from the creation of the job until the time-out', async () => {
  script = async (ctx) => {
    const first = await ctx.waitFor(paid, { key });
    expectTypeOf(first).toEqualTypeOf<Order | null>();
    return [first, await ctx.waitFor(paid, { key, name: 'again', timeout: '1 min' })];
  };
  await jobs.publish(paid, { key });
  const id = await add();
  const [data, options] = [{ key, at: new Date(5) }, { id: uuidv7() }];
  await jobs.publish(paid, data, options);
  await jobs.publish(paid, data, options);
  await expect(jobs.publish(paid, { key }, options)).rejects.toMatchObject({
    code: 'event_id_conflict',
  });
  await expectRun('suspended');
  await advanceAllClocks(pool, '2 min');
  await jobs.publish(paid, { key });
  await expectRun('succeeded');
  expect(await resultOf(id)).toEqual([data, null]);
});

test('a job that is added and waits while the publisher is open gets the event', async () => {
  const id = await jobs.transaction(pool, async (tx) => {
    await jobs.publish(paid, { key }, { tx });
    const added = await add();
    await expectRun('suspended');
    await expectRun('empty');
    return added;
  });
  await expectRun('succeeded');
  expect(await resultOf(id)).toEqual({ key });
});

test('a wait that commits after the event and the dispatcher gets the event', async () => {
  const id = await add();
  const topic = `paid=${key}`;
  const waits = [{ name: topic, kind: 'signal', options: { signals: [topic], topic } }];
  await pool.query(
    `select from leasehold.claim(p_queue => 'flow', p_owner => 'w', p_claim_id => $1)`,
    [uuidv7()],
  );
  await jobs.transaction(pool, async (tx) => {
    await tx.query(`select from leasehold.wait($1, 'w', 1, $2)`, [id, JSON.stringify(waits)]);
    await jobs.publish(paid, { key }, { tx: null });
    await wakeParents(sql);
  });
  await expectRun('succeeded');
  expect(await resultOf(id)).toEqual({ key });
});

test('cancelOn holds from the commit on, and spares the job that the event starts', async () => {
  const published = await jobs.publish([edited.event({ key }), edited.event({ key })]);
  const ids = published.flatMap((event) => event.jobs.map(({ id }) => id));
  const rolledBack = jobs.transaction(pool, async (tx) => {
    await jobs.publish(edited, { key }, { tx });
    await pool.query('select from leasehold.job_state for update nowait');
    throw new Error('undo');
  });
  await expect(rolledBack).rejects.toThrow('undo');
  await expectRun('suspended', 'draft');
  expect(await statesOf(ids)).toEqual(['cancelled', 'waiting']);

  const options = { id: uuidv7() };
  const other = await jobs.enqueue(draft, { key: 'another' });
  await jobs.publish(edited, { key }, options);
  const later = await jobs.enqueue(draft, { key });
  await jobs.publish(edited, { key }, options);
  await pool.query('select leasehold.continue_cancel()');
  expect(await statesOf([...ids, other.id, later.id])).toEqual([
    'cancelled',
    'cancelled',
    'queued',
    'queued',
  ]);
});

const toReceipt = () => ({
  consumer: 'shop',
  sender: 'editor',
  event: {
    id: key,
    type: 'edited',
    aggregateType: 'order',
    aggregateId: key,
    version: 1,
    payload: null,
  },
  jobs,
});

test.each<[string, () => Promise<unknown>]>([
  [
    'processOnce',
    () => processOnce(pool, toReceipt(), (tx) => jobs.publish(edited, { key }, { tx })),
  ],
  [
    'processOnce with a list',
    () => processOnce(neon(app.http.connectionString), toReceipt(), [edited.event({ key })]),
  ],
  [
    'processInOrder',
    () => processInOrder(pool, toReceipt(), (tx) => jobs.publish(edited, { key }, { tx })),
  ],
])('%s wakes and cancels jobs only at the first delivery', { tags: 'slow' }, async (_, deliver) => {
  script = (ctx) => ctx.waitFor(edited, { key });
  const ids: string[] = [];
  for (const outcome of ['succeeded', 'empty']) {
    ids.push(await add(), (await jobs.enqueue(draft, { key })).id);
    await expectRun('suspended');
    await deliver();
    await expectRun(outcome);
  }
  await pool.query('select leasehold.continue_cancel()');
  expect(await statesOf(ids)).toEqual(['succeeded', 'cancelled', 'waiting', 'queued']);
});

test('the role producer is enough to wake and cancel jobs, and worker to wait', async () => {
  const [id, cancelled] = [await add(), await jobs.enqueue(draft, { key })];
  const topic = `paid=${key}`;
  const waits = [{ name: topic, kind: 'signal', options: { signals: [topic], topic } }];
  await jobs.transaction(pool, async (tx) => {
    await tx.query(`set local role ${await userWith(pool, 'worker')}`);
    await tx.query(`select from leasehold.claim('flow', 'w', $1)`, [uuidv7()]);
    await tx.query(`select from leasehold.wait($1, 'w', 1, $2)`, [id, JSON.stringify(waits)]);
  });
  await jobs.transaction(pool, async (tx) => {
    await tx.query(`set local role ${await userWith(pool, 'producer')}`);
    await jobs.publish(paid, { key }, { tx });
    await jobs.publish(edited, { key }, { tx });
  });
  await pool.query(
    `set local role ${await userWith(pool, 'service')}; select leasehold.wake_parents(), leasehold.continue_cancel()`,
  );
  await work('flow');
  expect(await statesOf([id, cancelled.id])).toEqual(['succeeded', 'cancelled']);
});

test.each([
  ['364 days', 'succeeded'],
  ['366 days', 'suspended'],
] as const)(
  'retention: a job whose wait opens %s after the event is %s',
  { tags: 'slow' },
  async (age, outcome) => {
    await add();
    await jobs.publish(paid, { key });
    await wakeParents(sql);
    await advanceAllClocks(pool, age);
    await pool.query('select leasehold.retain(1000, 24)');
    expect((await work('flow')).body).toMatchObject({ outcome });
  },
);

test('retention takes no event from an open wait, however late dispatcher and worker are', async () => {
  const retainLater = async () => {
    await advanceAllClocks(pool, '8 days');
    await pool.query('select leasehold.retain(1000, 24)');
  };
  // Otherwise the event would stay anyway, because the job is older.
  await pool.query('update leasehold.installation set max_retention_days = 1');
  const id = await add();
  await expectRun('suspended');
  await jobs.publish(paid, { key });
  await retainLater();
  // The dispatcher skips the locked job.
  await jobs.transaction(pool, async (tx) => {
    await tx.query('select from leasehold.job_state for update');
    await wakeParents(sql);
  });
  await retainLater();
  await wakeParents(sql);
  await retainLater();
  expect((await pool.query('select from leasehold.keyed_events')).rowCount).toBe(0);
  await expectRun('succeeded');
  expect(await resultOf(id)).toEqual({ key });
});

test('runOnce and rehearse take events', { tags: 'slow' }, async () => {
  const events = [paid.event({ key: 'another' }), paid.event({ key })];
  expect(await runOnce(flow, undefined, { events })).toMatchObject({ result: { key } });
  expect(await rehearse(flow, undefined, { events })).toMatchObject({ result: { key } });
});

test.each([58, 59, 5000])(
  'keys with %i more characters wake and cancel only their own jobs',
  { tags: 'slow' },
  async (length) => {
    const [one, other] = ['1', '2'].map((end) => key + '/'.repeat(length) + end) as [
      string,
      string,
    ];
    script = (ctx) =>
      Promise.all([ctx.waitFor(paid, { key: one }), ctx.waitFor(paid, { key: other })]);
    const id = await add();
    for (const each of [one, other]) {
      await expectRun('suspended');
      await jobs.publish(paid, { key: each });
    }
    await expectRun('succeeded');
    expect(await resultOf(id)).toEqual([{ key: one }, { key: other }]);

    const drafts = [
      await jobs.enqueue(draft, { key: one }),
      await jobs.enqueue(draft, { key: other }),
    ];
    await jobs.publish(edited, { key: one });
    await expectRun('suspended', 'draft');
    expect(await statesOf(drafts.map((added) => added.id))).toEqual(['cancelled', 'waiting']);
  },
);

test('what cannot work gets a clear error', async () => {
  await expect(jobs.publish(paid, { key: 'a\nb' })).rejects.toThrow('control characters');
  script = (ctx) => ctx.waitFor(defineEvent({ type: 'plain' }), { key });
  await expect(runOnce(flow)).rejects.toThrow('missing in defineEvent');
});

test.each(['job', 'iteration'])(
  'the end of a %s cancels only the own child of a call that has lost',
  { tags: 'slow' },
  async (scope) => {
    await jobs.enqueue(double, 1, { dedupKey: key, tags: [key] });
    const race = async (ctx: Pick<Parameters<Script>[0], 'spawn' | 'call' | 'sleep'>) => {
      await ctx.spawn('spawned', [double.job(2, { tags: [key] })]);
      await Promise.race([
        ctx.call('shared', double, 1, { dedupKey: key }),
        ctx.call('own', double, 3, { tags: [key] }),
        ctx.sleep('limit', '1 min'),
      ]);
      return undefined;
    };
    script =
      scope === 'job'
        ? race
        : (ctx) => ctx.loop('iterations', 0, (_, iteration) => race(iteration));
    await add();
    await expectRun('suspended');
    await advanceAllClocks(pool, '2 min');
    await expectRun('succeeded');
    await pool.query('select leasehold.continue_cancel()');
    const { rows } = await pool.query<{ id: string }>(
      'select id from leasehold.jobs where $1 = any (tags) order by payload',
      [key],
    );
    expect(await statesOf(rows.map(({ id }) => id))).toEqual(['queued', 'queued', 'cancelled']);
  },
);

test('a cancel that commits between the lock and the lease of a claim starts nothing', async () => {
  const { id } = await jobs.enqueue(draft, { key });
  await jobs.queues.configure(draft, { rateLimit: { units: 100, per: '1 min' } });
  const gate = await pool.connect();
  try {
    await gate.query('begin; lock table leasehold.job_events in share mode');
    const claim = pool.query(
      `select job_id from leasehold.claim('draft', 'worker', gen_random_uuid())`,
    );
    await untilBlocked(pool);
    const list = `insert into leasehold.jobs_to_cancel (cancel_id, job_id, actor) values ($1, $1, 'app')`;
    await gate.query(list, [id]);
    await gate.query('commit');
    expect((await claim).rows).toEqual([]);
    expect((await pool.query('table leasehold.rate_starts')).rows).toEqual([]);
  } finally {
    gate.release(true);
  }
  await pool.query('select leasehold.continue_cancel()');
  expect(await statesOf([id])).toEqual(['cancelled']);
});
