/** Cancels, reschedules, signals and schedules with `{ tx }`. The rules of a cancel are in `cancel_at_commit.sql`. */
import pg from 'pg';
import { uuidv7 } from 'uuidv7';
import { describe, expect, onTestFinished, test } from 'vitest';

import { defineEvent, defineJob, PermanentError } from '../../../functions/package/index.ts';
import { callRow, callSql } from '../../../shared/database/call-sql.ts';
import { useApp } from '../../support/app.ts';
import { advanceAllClocks } from '../../support/clock.ts';
import { withJobs } from '../../support/with-jobs.ts';
import { untilBlocked } from '../../support/locks.ts';
import type { Script } from '../../support/flow-app.ts';
import { openDriver } from './support/drivers.ts';
import { listLibraries } from './support/libraries.ts';

let script: Script;
const remind = defineJob({ type: 'remind', run: (_job, ctx) => script(ctx) });
const child = defineJob({ type: 'child', run: () => undefined });
const booked = defineEvent({ type: 'booked' });
const { app, jobs, work, wakeUps } = withJobs(await useApp({ jobs: [remind, child] }));
const { pool, pgUrl, sql } = app.database;

const DAILY = { cron: '0 6 * * *' };
const KEY = { job: remind, dedupKey: 'booking' };
const add = (tx: object | null = null) =>
  jobs.enqueue(remind, undefined, { dedupKey: 'booking', tx });
const stateOf = async (job: { id: string } | string) => (await jobs.get(job))?.state;
const dispatch = () => callRow(sql, 'continue_cancel', {});

async function claim(limit = 1) {
  const owner = 'worker';
  const rows = await callSql(sql, 'claim', {
    queue: 'remind',
    owner,
    claim_id: uuidv7(),
    lease_seconds: 30,
    limit,
  });
  return rows.map(({ job_id, fencing_token }) => ({ job_id, fencing_token, owner }));
}
type Lease = Awaited<ReturnType<typeof claim>>[number];

async function begin(): Promise<pg.PoolClient> {
  const tx = await pool.connect();
  onTestFinished(() => tx.release(true));
  await tx.query('begin');
  return tx;
}

test.for<[string, RegExp, (tx: object) => Promise<unknown>]>([
  ['enqueue', /priority/, (tx) => jobs.enqueue(remind, undefined, { priority: 1 as never, tx })],
  ['reschedule', /priority/, (tx) => jobs.reschedule(KEY, { priority: 1 as never, tx })],
  ['sendSignal', /uuid/i, (tx) => jobs.sendSignal(KEY, 'paid', null, { id: 1 as never, tx })],
])('%s reports an argument of the wrong type, not a missing migration', async ([, fault, call]) => {
  await add();
  await expect(jobs.transaction(pool, call)).rejects.toThrow(fault);
});

for (const [library, group] of listLibraries({ tags: 'release' }))
  test(
    `with ${library}, each write counts after a commit, and not after a rollback`,
    group,
    async () => {
      const driver = await openDriver(library, pgUrl);
      onTestFinished(() => driver.close());
      const ours: typeof driver.begin = (run) => driver.save(jobs, run as never);
      for (const transact of [driver.begin, ours]) {
        const name = uuidv7();
        const [byId, byKey, byTag, moved] = await jobs.enqueue([
          remind.job(),
          remind.job(undefined, { dedupKey: name }),
          remind.job(undefined, { tags: [name] }),
          remind.job(undefined, { dedupKey: `${name}.moved` }),
        ]);
        for (const one of ['old', 'paused'])
          await jobs.schedules.upsert(`${name}.${one}`, remind, DAILY);
        await jobs.schedules.pause(`${name}.paused`);
        const write = async ({ tx }: { tx: object }) => {
          const key = { job: remind, dedupKey: `${name}.moved` };
          const results = [
            await jobs.cancel([byId, { job: remind, dedupKey: name }, uuidv7()], {
              tx,
              unlessStarted: true,
            }),
            await jobs.cancelMany({ where: { tag: name } }, { tx, reason: 'Why?' }),
            await jobs.reschedule(key, { delay: '1 day', priority: 'high', tx }),
            await jobs.sendSignal(key, 'go', { at: new Date() }, { tx }),
            await jobs.sendSignal(moved, 'go', undefined, { tx }),
          ];
          expect(results.map(({ count }) => count)).toEqual([2, 1, 1, 1, 1]);
          await jobs.schedules.upsert(`${name}.new`, remind, { ...DAILY, tx });
          await jobs.schedules.pause(`${name}.new`, { tx });
          await jobs.schedules.resume(`${name}.paused`, { tx });
          await jobs.schedules.delete(`${name}.old`, { tx });
        };
        const read = async () => [
          (await Promise.all([byId, byKey, byTag, moved].map(stateOf))).join(),
          (await pool.query('select from leasehold.signals where job_id = $1', [moved.id]))
            .rowCount,
          await Promise.all(
            ['new', 'paused', 'old'].map(
              async (one) => (await jobs.schedules.get(`${name}.${one}`))?.paused,
            ),
          ),
        ];
        await expect(
          transact((open) => write(open).then(() => Promise.reject(new Error('No stock.')))),
        ).rejects.toThrow('No stock.');
        expect(await read()).toEqual(['queued,queued,queued,queued', 0, [undefined, true, false]]);
        await transact(write);
        expect(await read()).toEqual([
          'cancelled,cancelled,cancelled,scheduled',
          2,
          [true, false, undefined],
        ]);
      }
    },
  );

test.each<[string, (options: { tx?: null }) => Promise<unknown>]>([
  ['enqueue', (options) => jobs.enqueue(remind, undefined, options)],
  ['a list', (options) => jobs.enqueue([remind.job()], options)],
  ['publish', (options) => jobs.publish(booked, undefined, options)],
  ['cancel', (options) => jobs.cancel(KEY, options)],
  ['reschedule', (options) => jobs.reschedule(KEY, { delay: '1 h', ...options })],
  ['sendSignal', (options) => jobs.sendSignal(KEY, 'go', 1, options)],
  ['upsert', (options) => jobs.schedules.upsert('own', remind, { ...DAILY, ...options })],
  ['delete', (options) => jobs.schedules.delete('own', options)],
])('%s rejects an undefined `tx`, and in a callback a missing one', async (_, write) => {
  await expect(write({ tx: undefined as never })).rejects.toThrow('"tx" is undefined');
  await expect(jobs.transaction(pool, () => write({}))).rejects.toThrow('Pass { tx }');
  await jobs.transaction(pool, () => write({ tx: null }));
});

test.each<[string, (options: { tx?: null }) => Promise<unknown>]>([
  ['retry', (options) => jobs.retry(KEY, options)],
  ['rerun', (options) => jobs.rerun(KEY, options)],
  ['delete', (options) => jobs.delete(KEY, options)],
  ['answer', (options) => jobs.answer(KEY, 'ok', 1, options)],
  ['configure', (options) => jobs.queues.configure(child, options)],
  ['pause', (options) => jobs.queues.pause(child, options)],
  ['resume', (options) => jobs.queues.resume(child, options)],
])(
  '%s cannot join a transaction, and runs in a callback only with `tx: null`',
  async (_, write) => {
    await expect(jobs.transaction(pool, () => write({}))).rejects.toThrow('after the commit');
    await expect(jobs.transaction(pool, (tx) => write({ tx: tx as never }))).rejects.toThrow(
      'after the commit',
    );
    await jobs.transaction(pool, () => write({ tx: null }));
  },
);

test('a late call does not join the next transaction of its connection', async () => {
  const single = new pg.Pool({ connectionString: pgUrl, max: 1 });
  onTestFinished(() => single.end());
  const late = await jobs.transaction(single, async (tx) => () => add(tx));
  await jobs.transaction(single, () =>
    expect(late()).rejects.toThrow('This transaction has ended'),
  );
  const client = await single.connect();
  onTestFinished(() => client.release(true));
  await client.query('begin');
  await expect(late()).rejects.toThrow('This transaction has ended');
  expect((await add(client)).outcome).toBe('created');
  await client.query('commit');
});

test('`{ tx }` in the place of a payload is an error, but data may have a field with that name', async () => {
  const tx = await begin();
  await expect(jobs.enqueue(remind, { tx } as never)).rejects.toThrow('"tx" is in the payload');
  await expect(jobs.sendSignal(KEY, 'go', { tx })).rejects.toThrow('"tx" is in the payload');
  await jobs.sendSignal(KEY, 'go', { tx: { hash: '0x1', query: 'a' } });
});

test('a job that starts in the async context of a callback is not inside that transaction', async () => {
  script = (ctx) => ctx.enqueue(child);
  const added = await add();
  await jobs.transaction(pool, () => work('remind'));
  expect(await stateOf(added)).toBe('succeeded');
});

test('a signal wakes the dispatcher after the commit, which continues the job', async () => {
  script = (ctx) => ctx.waitFor('go');
  const added = await add();
  await work('remind');
  await wakeUps();
  await jobs.transaction(pool, (tx) => jobs.sendSignal(KEY, 'go', 1, { tx }));
  expect(await wakeUps()).not.toEqual([]);
  await callSql(sql, 'wake_parents', {});
  await work('remind');
  expect(await stateOf(added)).toBe('succeeded');
});

describe('leasehold.cancel_at_commit', () => {
  test.each([
    ['rollback', 'succeeded'],
    ['commit', 'cancelled'],
  ])(
    'stays open for three leases, and the job keeps its own: after a %s, it has %s',
    { tags: 'slow' },
    async (end, outcome) => {
      const added = await add();
      const [lease] = (await claim()) as [Lease];
      const tx = await begin();
      expect(await jobs.reschedule(KEY, { delay: '1 h', tx })).toMatchObject({ count: 0 });
      await jobs.sendSignal(KEY, 'go', 1, { tx });
      for (const selection of [KEY, added])
        expect(await jobs.cancel(selection, { tx })).toMatchObject({ count: 1 });
      expect(await jobs.cancelMany({ where: { type: remind } }, { tx })).toMatchObject({
        count: 1,
      });
      const next = await add(tx);
      for (let step = 1; step <= 5; step += 1) {
        await advanceAllClocks(pool, '20 s');
        expect(await callRow(sql, 'heartbeat', { ...lease, step })).toMatchObject({
          outcome: 'held',
          cancel_requested: false,
        });
        expect(await claim()).toEqual([]);
      }
      await tx.query(end);
      expect(await claim()).toEqual([]);
      expect(await callRow(sql, 'complete', lease)).toMatchObject({ outcome });
      expect((await claim()).map(({ job_id }) => job_id)).toEqual(
        end === 'commit' ? [next.id] : [],
      );
    },
  );

  test.each<[string, (lease: Lease) => Promise<unknown>, object]>([
    ['complete', (lease) => callRow(sql, 'complete', lease), { outcome: 'cancelled' }],
    [
      'complete_batch',
      (lease) => callRow(sql, 'complete_batch', { ...lease, reports: [lease] }),
      { outcome: 'cancelled' },
    ],
    ['release', (lease) => callRow(sql, 'release', lease), { outcome: 'cancelled' }],
    [
      'heartbeat',
      (lease) => callRow(sql, 'heartbeat', { ...lease, step: 1 }),
      { cancel_requested: true },
    ],
    [
      'save_steps',
      (lease) =>
        callRow(sql, 'save_steps', {
          ...lease,
          steps: [{ ...lease, name: 'a', state: 'done', result: '1' }],
        }),
      { cancel_requested: true },
    ],
    ['the claim after a crash', () => advanceAllClocks(pool, '1 h').then(() => claim()), []],
  ])(
    'holds for %s before the dispatcher comes (leasehold.take_cancel, leasehold.request_cancel)',
    async (_, call, expected) => {
      await add();
      const [lease] = (await claim()) as [Lease];
      await jobs.transaction(pool, (tx) => jobs.cancel(KEY, { tx }));
      expect(await call(lease)).toMatchObject(expected);
    },
  );

  test('a job that goes back to its queue before the commit is cancelled, and not replaced', async () => {
    const old = await add();
    const [lease] = (await claim()) as [Lease];
    const next = await jobs.transaction(pool, async (tx) => {
      await jobs.cancel(KEY, { tx });
      const added = await add(tx);
      await callRow(sql, 'release', lease);
      return added;
    });
    expect(await jobs.cancel(old)).toMatchObject({ outcome: 'already_ended' });
    expect(await claim(2)).toMatchObject([{ job_id: next.id }]);
  });

  test('a sleeping job does not start again', async () => {
    script = (ctx) => ctx.sleep('a', '1 min');
    const added = await add();
    await work('remind');
    await jobs.transaction(pool, (tx) => jobs.cancel(KEY, { tx }));
    await advanceAllClocks(pool, '1 h');
    expect(await claim()).toEqual([]);
    expect(await stateOf(added)).toBe('cancelled');
  });

  test('it follows a replacement, reaches the children of an ended job, and gives up dead jobs', async () => {
    const cancel = (job: { id: string }) =>
      jobs.transaction(pool, (tx) => jobs.cancel(job, { tx }));
    const old = await add();
    const next = await jobs.enqueue(remind, undefined, {
      dedupKey: 'booking',
      onDuplicate: 'replace',
    });
    await cancel(old);
    expect(await stateOf(next)).toBe('cancelled');

    let children: string[] = [];
    script = async (ctx) => {
      children = await ctx.spawn('children', [child.job()]);
    };
    const parent = await add();
    await work('remind');
    expect(await cancel(parent)).toMatchObject({ outcome: 'descendants_cancelled' });
    await dispatch();
    expect(await Promise.all(children.map(stateOf))).toEqual(['cancelled']);
    expect(await cancel(parent)).toMatchObject({ outcome: 'already_ended' });

    script = () => Promise.reject(new PermanentError('No stock.'));
    const dead = await add();
    await work('remind');
    await advanceAllClocks(pool, '1 s');
    await jobs.transaction(pool, (tx) =>
      jobs.cancelMany({ where: { queue: remind, state: 'dead' } }, { tx }),
    );
    expect(await stateOf(dead)).toBe('cancelled');
  });

  test.each([0, 20])(
    'leasehold.lock_if_waiting frees a job that was claimed while it waited, after %i other cancels',
    { tags: 'slow' },
    async (others) => {
      const [tx, worker] = [await begin(), await begin()];
      await jobs.cancel(await jobs.enqueue(Array.from({ length: others }, () => child.job())), {
        tx,
      });
      const { id } = await add();
      await worker.query(
        `select from leasehold.claim(p_queue => 'remind', p_owner => 'worker', p_claim_id => $1)`,
        [uuidv7()],
      );
      const cancelling = jobs.cancel(id, { tx });
      await untilBlocked(pool);
      await worker.query('commit');
      expect(await cancelling).toMatchObject({ outcome: 'cancel_requested' });
      await worker.query('select from leasehold.job_state where job_id = $1 for update nowait', [
        id,
      ]);
    },
  );

  test('leasehold.is_being_cancelled: also without a transaction, the key of a cancelled running job is free', async () => {
    await add();
    await claim();
    await jobs.cancel(KEY);
    const { id, outcome } = await add();
    expect(outcome).toBe('created');
    expect(await jobs.sendSignal(KEY, 'go')).toMatchObject({ id });
  });
});
