/** Limits beside the other features of jobs and steps. */
import { beforeEach, expect, test } from 'vitest';

import {
  defineJob,
  defineLimit,
  Escalate,
  PermanentError,
  unchecked,
} from '../../../functions/package/index.ts';
import type { JobContext } from '../../../functions/package/index.ts';
import { withLimits } from './support/with-limits.ts';
import { useDatabase } from '../../support/fixture.ts';

const { db, select, createApp } = withLimits(await useDatabase());
const api = defineLimit({ name: 'api', rate: { units: 1, per: '10 min' } });
const schema = unchecked<string>();
let ran: string[] = [];
beforeEach(() => void (ran = []));

const note = (name: string) => void ran.push(name);
const mail = defineJob({ type: 'mail', schema, limit: api, run: ({ payload }) => note(payload) });
const call = (ctx: Pick<JobContext, 'step'>, name: string) =>
  ctx.step(name, () => note(name), { limit: api });

/** Starts a workflow while the bucket is empty. */
async function start(run: (ctx: JobContext) => unknown, options: object = {}, retryFor?: '250 s') {
  const flow = defineJob({ type: 'flow', run: (_, ctx) => run(ctx), ...options });
  const app = createApp([mail, flow], [api]);
  await app.jobs.enqueue(mail, 'first');
  await app.pass('0 s');
  ran = [];
  if (retryFor) await app.jobs.queues.configure(flow, { retryFor });
  const { id } = await app.jobs.enqueue(flow);
  await app.pass('0 s');
  return { ...app, id, getState: async () => (await app.jobs.get(id))?.state };
}

test.for([
  { dedupKey: 'one', onDuplicate: 'replace' },
  { debounce: { key: 'one', wait: '10 s', maxWait: '20 s' } },
] as const)(
  'a job with %j takes the place of the one that it replaces, and its turn',
  async (options) => {
    const { jobs, pass } = await start(() => undefined);
    await jobs.enqueue(mail, 'old', options);
    await pass('30 s');
    await jobs.enqueue(mail, 'other');
    await jobs.enqueue(mail, 'newer', options);
    await select(
      `select test_clock.advance(check_at - clock_timestamp()) from leasehold.limit_keys`,
    );
    await select('select leasehold.promote_waiting()');
    await jobs.enqueue(mail, 'newest', options);
    await pass('1 s');
    expect(ran).toEqual(['newest']);
    await pass('10 min');
    expect(ran).toEqual(['newest', 'other']);
  },
);

test.for(['job', 'step'])(
  'a wait for a limit uses none of the retry time of a %s',
  async (what) => {
    const fail = () => Promise.reject(new Error(String(ran.push('try'))));
    const { pass, getState } = await start(
      (ctx) => (what === 'job' ? fail() : ctx.step('call', fail, { limit: api })),
      {
        backoff: { initial: '100 s', max: '100 s', jitter: 0 },
        ...(what === 'job' && { limit: api }),
      },
      '250 s',
    );
    for (let turn = 0; turn < 3; turn += 1) {
      await pass(turn === 0 ? '10 min' : '500 s');
      await pass('100 s');
    }
    expect([ran.length, await getState()]).toEqual([3, 'dead']);
  },
);

test('deleting a job neither waits for its key, nor holds it', async () => {
  const { jobs, pass, id } = await start((ctx) =>
    Promise.race([call(ctx, 'loser'), ctx.sleep('pause', '1 s')]),
  );
  await pass('1 s');
  await jobs.enqueue(mail, 'next');
  const other = await db.pool.connect();
  try {
    await other.query('begin');
    await other.query('select leasehold.remove_jobs(array[$1::uuid])', [id]);
    await pass('10 min');
    expect(ran).toEqual(['next']);
  } finally {
    await other.query('commit');
    other.release();
  }
  expect(await select('select step from leasehold.tickets')).toEqual([]);
});

test('a step that loses a race in a wait list needs no check, and leaves its turn to the next', async () => {
  const { pass, getState } = await start(async (ctx) => {
    await ctx.race('race', {
      pay: () => ctx.step('pay', () => note('pay'), { limit: api, check: 'person' }),
      late: () => ctx.sleep('pause', '10 s'),
    });
    await call(ctx, 'fallback');
  });
  await pass('5 min', 2);
  expect([ran, await getState()]).toEqual([['fallback'], 'succeeded']);
});

test('a step that is cancelled in a wait list is not undone, and an undo waits for its own limit', async () => {
  const { jobs, pass, id } = await start(async (ctx) => {
    await ctx.step('hold', () => true, { undo: mail.job('undo hold') });
    await ctx.step('pay', () => note('pay'), { limit: api, undo: mail.job('undo pay') });
  });
  await jobs.cancel(id);
  await pass('5 min');
  expect(ran).toEqual([]);
  await pass('10 min', 2);
  expect(ran).toEqual(['undo hold']);
});

test.for([
  [PermanentError, '10 s'],
  [PermanentError, '20 min'],
  [Escalate, '10 s'],
  [Escalate, '20 min'],
] as const)(
  'a waiting step goes on if its job has stopped with %o, and is retried after %s',
  async ([Stop, time]) => {
    let isBroken = true;
    const { jobs, pass, id, getState } = await start((ctx) =>
      Promise.all([
        call(ctx, 'call'),
        ctx.sleep('pause', '1 s').then(() => isBroken && Promise.reject(new Stop('Broken.'))),
      ]),
    );
    await pass('1 s');
    await pass(time);
    isBroken = false;
    expect(await jobs.retry(id)).toMatchObject({ outcome: 'retried' });
    await pass('5 min', 2);
    expect([ran, await getState()]).toEqual([['call'], 'succeeded']);
  },
);

test('each iteration of a loop waits for its turn', async () => {
  const { pass, getState } = await start((ctx) =>
    ctx.loop('pages', 0, async (page, iteration) => {
      await call(iteration, 'read');
      return page < 2 ? page + 1 : iteration.end(page);
    }),
  );
  await pass('5 min', 4);
  expect(ran).toHaveLength(2);
  await pass('10 min');
  expect([ran.length, await getState()]).toEqual([3, 'succeeded']);
});

test('what a job has streamed before a step that waits stays, once', async () => {
  const { pass } = await start(async (ctx) => {
    ctx.stream('before');
    await call(ctx, 'call');
    ctx.stream('after');
  });
  await pass('10 min');
  expect(await select('select value from leasehold.output_chunks order by at')).toEqual([
    'before',
    'after',
  ]);
});

test('a short delay holds, although the limit has room', async () => {
  const { jobs, pass } = createApp([mail], [api]);
  await jobs.enqueue(mail, 'delayed', { delay: '50 ms' });
  await pass('0 s');
  expect(ran).toEqual([]);
  await pass('50 ms');
  expect(ran).toEqual(['delayed']);
});

test('a step whose function never ends passes its permit on when its attempt does', async () => {
  const seat = defineLimit({ name: 'seat', concurrency: 1 });
  const next = defineJob({ type: 'next', limit: seat, run: () => note('next') });
  const nests = defineJob({
    type: 'nests',
    run: (_, ctx): Promise<unknown> =>
      ctx.step('outer', () => jobs.enqueue(next).then(() => ctx.step('inner', () => 1)), {
        limit: seat,
      }),
  });
  const { jobs, pass } = createApp([next, nests], [seat]);
  await jobs.enqueue(nests);
  await pass('0 s', 2);
  expect(ran).toEqual(['next']);
});
