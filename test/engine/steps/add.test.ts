/** `ctx.enqueue` and `ctx.publish` with a name, and `leasehold.add_as_step` behind them. */
import { expect, test } from 'vitest';

import { defineEvent, defineJob, unchecked } from '../../../functions/package/index.ts';
import { runOnce } from '../../../functions/package/testing.ts';
import type { Sql } from '../../../shared/lib/ports.ts';
import { useApp } from '../../support/app.ts';
import { breaksInvariant } from '../../support/audit.ts';
import { advanceAllClocks } from '../../support/clock.ts';
import { withJobs } from '../../support/with-jobs.ts';
import type { Script } from '../../support/flow-app.ts';

const schema = unchecked<string>();
const told = defineEvent({
  type: 'told',
  schema,
  key: (text) => text,
  outbox: { aggregateType: 'user', aggregateId: () => 'ada' },
});
const mail = defineJob({ type: 'mail', on: [told], run: () => undefined });
let script: Script;
const flow = defineJob({ type: 'flow', run: (_job, ctx) => script(ctx) });
const { app, jobs, work } = withJobs(await useApp({ jobs: [flow, mail] }));
const { pool, sql } = app.database;

/** Returns the payloads of the mails since the last call. */
async function takeMails(): Promise<string[]> {
  breaksInvariant('accepted_is_kept');
  const { rows } = await pool.query<{ payload: string }>(
    `delete from leasehold.job_state s using leasehold.jobs j where j.id = s.job_id and j.type = 'mail' returning j.payload`,
  );
  return rows.map(({ payload }) => payload).toSorted();
}

/** @param through what the worker has for a database */
async function runToEnd(through = sql) {
  const added = await jobs.enqueue(flow);
  for (let runs = 0; runs < 6; runs += 1) {
    await work('flow', { sql: through });
    const job = await jobs.get(added);
    if (['succeeded', 'dead', 'cancelled'].includes(String(job?.state))) return job;
    await advanceAllClocks(pool, '1 h');
  }
  throw new Error('The job has not ended.');
}

const onboarding: Script = async (ctx) => {
  await ctx.enqueue('welcome', mail, '1');
  await ctx.sleep('first pause', '1 h');
  await ctx.enqueue('tips', [mail.job('2')]);
  await ctx.sleep('second pause', '1 h');
  await ctx.publish('offer', told, '3');
};

test(
  'three mails are three, in `runOnce`, and with a lost lease before each statement of the worker',
  { tags: 'slow' },
  async () => {
    script = onboarding;
    expect((await runOnce(flow)).enqueued.map(({ payload }) => payload)).toEqual(['1', '2', '3']);
    let kills = 0;
    for (let left = -1; left < 0; kills += 1) {
      left = kills;
      // For the database, a killed worker is one whose lease ends, and whose later writes count for nothing.
      const killing: Sql = {
        query: async (text, values) => {
          if (text.includes('p_owner') && left-- === 0) await advanceAllClocks(pool, '2 min');
          return await sql.query(text, values);
        },
      };
      expect(await runToEnd(killing)).toMatchObject({ state: 'succeeded' });
      expect(await takeMails()).toEqual(['1', '2', '3']);
    }
    expect(kills).toBeGreaterThan(12);
    expect((await pool.query('select from leasehold.outbox_events')).rowCount).toBe(kills);
    expect((await pool.query('select from leasehold.keyed_events')).rowCount).toBe(kills);
  },
);

test('a replay, and the repeat after a lost response, get the results of the first call', async () => {
  const seen: unknown[] = [];
  script = async (ctx) => {
    const keyed = () => mail.job('a', { dedupKey: 'a' });
    seen.push([
      await ctx.enqueue('two', [keyed(), keyed()]),
      await ctx.enqueue('none', []),
      await ctx.publish('events', [told.event('b'), told.event('c')]),
    ]);
    await ctx.sleep('pause', '1 h');
  };
  await runToEnd({
    query: async (text, values) => {
      if (text.includes('add_as_step')) await sql.query(text, values);
      return await sql.query(text, values);
    },
  });
  const event = { jobs: [{ type: 'mail', outcome: 'created' }], outbox: { outcome: 'appended' } };
  expect(seen[0]).toMatchObject([
    [{ outcome: 'created', runAt: expect.any(Date) as unknown }, { outcome: 'duplicate' }],
    [],
    [event, event],
  ]);
  expect(seen).toEqual([seen[0], seen[0]]);
  expect(await takeMails()).toEqual(['a', 'b', 'c']);
});

const CURE = 'Make the call a step';
test.each<[string, string, number, Script]>([
  [
    'no name before a wait',
    CURE,
    1,
    (ctx) => ctx.enqueue(mail, 'a').then(() => ctx.sleep('b', '1 h')),
  ],
  [
    'no name after a step, with a catch',
    CURE,
    0,
    (ctx) => ctx.step('a', () => 1).then(() => ctx.publish(told, 'a').catch(() => 1)),
  ],
  [
    'no name in a loop',
    CURE,
    0,
    (ctx) =>
      ctx.loop('a', 0, async (_, inner) => {
        await inner.enqueue([mail.job('a')]);
      }),
  ],
  [
    'no name in a transaction that is no step',
    CURE,
    0,
    (ctx) =>
      ctx
        .step('a', () => 1)
        .then(() => jobs.transaction(pool, (tx) => ctx.enqueue(mail, 'a', { tx }))),
  ],
  [
    'a name in `finish`',
    'Leave out the name',
    0,
    (ctx) => ctx.finish(pool, () => ctx.enqueue('a', mail, 'a')),
  ],
  [
    'a name in a step',
    'Steps cannot be nested. Move the inner step out',
    0,
    (ctx) => ctx.step('a', () => ctx.enqueue('b', mail, 'a')),
  ],
])('%s fails in its first run with the cure, as in `runOnce`', async (_, cure, mails, wrong) => {
  script = wrong;
  await expect(runOnce(flow)).rejects.toThrow(cure);
  const added = await jobs.enqueue(flow);
  await work('flow');
  expect(await jobs.get(added)).toMatchObject({
    state: 'dead',
    error: { message: expect.stringContaining(cure) as unknown },
  });
  expect(await takeMails()).toHaveLength(mails);
});

test.each<[string, number, Script]>([
  ['before a wait', 1, (ctx) => jobs.enqueue(mail, 'a').then(() => ctx.sleep('b', '1 h'))],
  [
    'after a step',
    0,
    (ctx) => ctx.step('a', () => 1).then(() => jobs.publish(told, 'a').catch(() => 1)),
  ],
  [
    'in a loop',
    0,
    (ctx) =>
      ctx.loop('a', 0, async () => {
        await jobs.enqueue([mail.job('a')]);
      }),
  ],
])(
  'a call on `jobs` %s fails in its first run with the same cure',
  { tags: 'slow' },
  async (_, mails, wrong) => {
    script = (ctx) => ctx.sleep('a', '1 h');
    await runToEnd();
    script = wrong;
    const added = await jobs.enqueue(flow);
    await work('flow');
    expect((await jobs.get(added))?.error?.message).toContain(CURE);
    expect(await takeMails()).toHaveLength(mails);
    await expect(runOnce(flow)).rejects.toThrow(CURE);
  },
);

test('after a run without steps, a call on `jobs` still fails before it is repeated', async () => {
  script = () => jobs.enqueue(mail, 'plain');
  expect(await runToEnd()).toMatchObject({ state: 'succeeded' });
  script = (ctx) => jobs.enqueue(mail, 'a').then(() => ctx.sleep('b', '1 h'));
  expect((await runToEnd())?.error?.message).toContain(CURE);
  expect(await takeMails()).toEqual(['a', 'plain']);
});

test('steps, `finish`, hooks, requests and other jobs may call `jobs` while a workflow runs', async () => {
  const calls: Promise<unknown>[] = [];
  const note = async (from: string): Promise<undefined> => {
    calls.push(jobs.enqueue(mail, from, { tx: null }));
    await calls.at(-1);
  };
  let reach: () => void;
  const reached = new Promise<void>((resolve) => (reach = resolve));
  const request = reached.then(() => note('request'));
  const other = defineJob({ type: 'other', run: () => note('job') });
  script = async (ctx) => {
    await ctx.step('a', () => note('step'));
    await ctx.step('b', () => void reached.then(() => note('after its step')));
    await ctx.enqueue('c', other);
    await ctx.step('d', () => Promise.reject(new Error('No.')), { maxAttempts: 1 }).catch(() => 1);
    reach();
    await request;
    await runOnce(other, undefined, {
      use: [{ run: (_job, _ctx, next) => note('its hook').then(next) }],
    });
    await ctx.finish(pool, (tx) => jobs.enqueue(mail, 'finish', { tx }));
  };
  await runOnce(flow, undefined, {
    use: [
      {
        run: (_job, _ctx, next) => note('run').then(next),
        enqueue: (_jobs, next) => note('enqueue').then(() => next()),
        mapError: () => note('mapError'),
      },
    ],
  });
  await Promise.all(calls);
  expect(new Set(await takeMails())).toEqual(
    new Set([
      'after its step',
      'enqueue',
      'finish',
      'its hook',
      'job',
      'mapError',
      'request',
      'run',
      'step',
    ]),
  );
});

test('a step, a transaction and `finish` need no name, and each iteration has its own', async () => {
  script = async (ctx) => {
    await ctx.step('a', () => ctx.enqueue([mail.job('a')]));
    await ctx.transaction('b', pool, (tx) => ctx.enqueue(mail, 'b', { tx }));
    await ctx.loop('c', 0, async (at, inner) => {
      await inner.enqueue('mail', mail, 'c');
      await inner.sleep('pause', '1 h');
      return at === 0 ? 1 : undefined;
    });
    await ctx.finish(pool, (tx) => ctx.enqueue(mail, 'd', { tx }));
  };
  expect(await runToEnd()).toMatchObject({ state: 'succeeded' });
  expect(await takeMails()).toEqual(['a', 'b', 'c', 'c', 'd']);
  expect((await runOnce(flow)).enqueued).toHaveLength(5);
});

test('a cancel spares what the job has added, and it adds no more', async () => {
  script = async (ctx) => {
    await ctx.enqueue('before', mail, 'a');
    await jobs.cancel(ctx.lease.jobId);
    await ctx.enqueue('after', mail, 'b');
  };
  expect(await runToEnd()).toMatchObject({ state: 'cancelled' });
  expect(await takeMails()).toEqual(['a']);
});
