/**
 * The idempotency keys of jobs that a job adds, as a provider that honours keys sees them. Restores are tested in
 * `database/restore.slow.test.ts`.
 */
import { AsyncResource } from 'node:async_hooks';
import { neon } from '@neondatabase/serverless';
import { uuidv7 } from 'uuidv7';
import { beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest';

import {
  defineEvent,
  defineJob,
  PermanentError,
  Snooze,
  unchecked,
} from '../../../functions/package/index.ts';
import type { EnqueueOptions, JobContext } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import type { NodeOptions } from '../../../functions/package/node.ts';
import { useApp } from '../../support/app.ts';
import { advanceClock, NO_GRACE } from '../../support/clock.ts';
import { createGates } from '../../support/node-app.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const app = await useApp();
const { pool } = app.database;
const overHttp = neon(app.http.connectionString);

/** What the provider has acted on, by key. */
const acted = new Map<string, unknown>();
let requests: number;
/** `run` counts the runs of the handler, from 1. */
let script: (ctx: JobContext, run: number) => unknown;
let runs: number;
let jobs: ReturnType<typeof open>;

const signedUp = defineEvent({ type: 'signed-up', schema: unchecked() });
const mail = defineJob({
  type: 'mail',
  schema: unchecked(),
  on: [signedUp],
  run: ({ payload }, { idempotencyKey }) => {
    requests += 1;
    if (!acted.has(idempotencyKey)) acted.set(idempotencyKey, payload);
  },
});
const fanOut = defineJob({
  type: 'fan-out',
  run: (_job, ctx) => script(ctx, (runs += 1)),
});
const undo = defineJob({ type: 'undo', find: () => true, run: () => undefined });
const inBatches = defineJob({
  type: 'batch',
  runBatch: async (_jobs, ctx) => void (await script(ctx as JobContext, (runs += 1))),
});

function open(options: Partial<NodeOptions> = {}) {
  const list = [mail, fanOut, undo, inBatches];
  return leasehold({
    jobs: list,
    database: pool,
    logger: new RecordingLog(),
    ...NO_GRACE,
    ...options,
  });
}

beforeEach(() => {
  acted.clear();
  [requests, runs] = [0, 0];
  jobs = open();
});

/** Runs all jobs to their end, and returns what the provider has acted on. */
async function drain(): Promise<unknown[]> {
  while ((await jobs.runDue({ concurrency: 2 })).nextRunAt && (await hasPending()))
    await advanceClock(pool, '10 min');
  return [...acted.values()].toSorted((a, b) => JSON.stringify(a).localeCompare(JSON.stringify(b)));
}

async function hasPending(): Promise<boolean> {
  const { rows } = await pool.query('select from leasehold.job_state where stop_reason is null');
  return rows.length > 0;
}

async function run(handler: typeof script): Promise<unknown[]> {
  script = handler;
  await jobs.enqueue(fanOut);
  return await drain();
}

/** Runs a handler twice, because its first attempt fails at its end. */
function retry(handler: typeof script): Promise<unknown[]> {
  return run(async (ctx, count) => {
    await handler(ctx, count);
    if (count === 1) throw new Error('Failed halfway.');
  });
}

test.for(['a handler', 'a step'])(
  'the branches of %s keep their keys after another branch has thrown',
  async (where) => {
    const gates = createGates();
    let late: Promise<unknown> | undefined;
    const fan = async (count: number): Promise<void> => {
      const adding = gates.wait('late').then(() => jobs.enqueue(mail, 'bob'));
      late ??= adding;
      if (count > 1) gates.open('late');
      const failing = count === 1 && Promise.reject(new Error('Failed halfway.'));
      await Promise.all([jobs.enqueue(mail, 'ann'), adding, failing]);
      await late;
    };
    const acts = await run((ctx, count) =>
      where === 'a step' ? ctx.step('fan', () => fan(count)) : fan(count),
    );
    expect([acts, requests]).toEqual([['ann', 'bob'], 4]);
  },
);

test("the order of a payload's properties does not change its key", async () => {
  const acts = await retry((ctx, count) =>
    ctx.enqueue(mail, count === 1 ? { a: 1, b: 2 } : { b: 2, a: 1 }),
  );
  expect([acts, requests]).toEqual([[{ a: 1, b: 2 }], 2]);
});

type Add = (ctx: JobContext, names: string[]) => Promise<unknown>;
const each =
  (add: (ctx: JobContext, name: string) => Promise<unknown>): Add =>
  async (ctx, names) => {
    for (const name of names) await add(ctx, name);
  };

describe.each(
  Object.entries<Add>({
    'ctx.enqueue': each((ctx, name) => ctx.enqueue(mail, name)),
    'jobs.enqueue': each((_ctx, name) => jobs.enqueue(mail, name)),
    'ctx.publish': each((ctx, name) => ctx.publish(signedUp, name)),
    'jobs.publish': each((_ctx, name) => jobs.publish(signedUp, name)),
    'concurrent calls': (ctx, names) => Promise.all(names.map((name) => ctx.enqueue(mail, name))),
    'a list of jobs': (ctx, names) => ctx.enqueue(names.map((name) => mail.job(name))),
    'a list of events': (ctx, names) => ctx.publish(names.map((name) => signedUp.event(name))),
  }),
)('with %s', (_name, add) => {
  test.each(['handler', 'step'])(
    'a retried %s sends each mail once and each deliberate repeat once, in whatever order',
    async (where) => {
      const work = async (ctx: JobContext, count: number) => {
        await add(ctx, count === 1 ? ['ada', 'bob', 'ada'] : ['new', 'ada', 'ada', 'ada', 'bob']);
        if (count === 1) throw new Error('Failed halfway.');
      };
      const sent = await run((ctx, count) =>
        where === 'step' ? ctx.step('mail', () => work(ctx, count)) : work(ctx, count),
      );
      expect(sent).toEqual(['ada', 'ada', 'ada', 'bob', 'new']);
      expect(requests).toBe(8);
    },
  );
});

describe('a repeat keeps its key', () => {
  test('with a Date in its payload, another due time, and headers from middleware', async () => {
    jobs = open({
      use: [{ enqueue: ({ headers }, next) => ((headers['trace'] = uuidv7()), next()) }],
    });
    const payload = { at: new Date(0) };
    expect(
      await retry((ctx, count) => ctx.enqueue(mail, payload, { delay: `${count} s` })),
    ).toEqual([payload]);
    expect(requests).toBe(2);
  });

  test('if a later job of the same run replaces it', async () => {
    const options = { debounce: { key: 'ada', wait: '1 s' } } as const;
    const sent = await retry(async (ctx) => {
      await ctx.enqueue(mail, 'ada', options);
      await ctx.enqueue(mail, 'ada', options);
    });
    expect(sent).toEqual(['ada']);
  });

  test('if finish commits what an earlier attempt rolled back, beside an equal job of the handler', async () => {
    const sent = await run(async (ctx, count) => {
      await ctx.enqueue(mail, 'ada');
      return await ctx.finish(pool, async (tx) => {
        await ctx.enqueue(mail, 'ada', { tx });
        if (count === 1) throw new Error('Rolled back.');
      });
    });
    expect([sent, requests]).toEqual([['ada', 'ada'], 3]);
  });

  test('if a long-running worker stores the jobs of several handlers in one statement', async () => {
    const gates = createGates();
    const failed = new Set<string>();
    script = async (ctx, count) => {
      if (count === 2) gates.open('both');
      await gates.wait('both');
      await ctx.enqueue(mail, 'ada');
      if (failed.size < failed.add(ctx.lease.jobId).size) throw new Error('Failed halfway.');
    };
    await jobs.enqueue([fanOut.job(), fanOut.job()]);
    const running = await jobs.start({ concurrency: 2 });
    onTestFinished(() => running.stop());
    await expect.poll(() => requests).toBe(2);
    await running.stop();
    expect([await drain(), requests]).toEqual([['ada', 'ada'], 4]);
  });

  test('and so do the jobs that it adds in turn', async () => {
    const relay = defineJob({ type: 'relay', run: (_job, ctx) => ctx.enqueue(mail, 'ada') });
    jobs = open({ jobs: [mail, fanOut, relay] });
    expect([await retry((ctx) => ctx.enqueue(relay)), requests]).toEqual([['ada'], 2]);
  });
});

describe('new work gets a new key', () => {
  test.each(
    Object.entries<(text: string) => EnqueueOptions>({
      id: () => ({ id: uuidv7() }),
      uniqueKey: (text) => ({ uniqueKey: text }),
      dedupKey: (text) => ({ dedupKey: text }),
      orderingKey: (text) => ({ orderingKey: text }),
      debounce: (text) => ({ debounce: { key: text, wait: '1 s' } }),
      headers: (text) => ({ headers: { tenant: text } }),
    }),
  )('if only its "%s" differs', async (_name, toOptions) => {
    const sent = await retry(async (ctx, count) => {
      await ctx.enqueue(mail, 'alone', toOptions(`a${count}`));
      await ctx.enqueue([mail.job('listed', toOptions(`b${count}`))]);
    });
    expect(sent).toEqual(['alone', 'alone', 'listed', 'listed']);
  });

  test('if its payload is a Date instead of the same text', async () => {
    const at = new Date(0);
    expect(
      await retry((ctx, count) => ctx.enqueue(mail, count === 1 ? at : at.toISOString())),
    ).toHaveLength(2);
  });

  test('if the same fields come in another order within one attempt', async () => {
    const both = [mail.job({ a: 1, b: 2 }), mail.job({ b: 2, a: 1 })];
    expect(await retry((ctx) => ctx.enqueue(both))).toHaveLength(2);
  });

  test.each(
    Object.entries<(ctx: JobContext) => Promise<unknown>>({
      "an event's chosen id": (ctx) => ctx.publish(signedUp, 'next', { id: uuidv7() }),
      'jobs.transaction': (ctx) =>
        jobs.transaction(pool, (tx) => ctx.enqueue(mail, 'next', { tx })),
      "jobs.transaction with Neon's list": () => jobs.transaction(overHttp, [mail.job('next')]),
      "the app's own transaction": async () => {
        const tx = await pool.connect();
        await tx.query('begin');
        await jobs.publish(signedUp, 'next', { tx });
        await tx.query('commit').finally(() => tx.release());
      },
    }),
  )('if the handler resumes from its own table, with %s', async (_name, addNext) => {
    expect(await retry(addNext)).toEqual(['next', 'next']);
  });

  test('in each step, iteration and transaction of a workflow', async () => {
    const sent = await run(async (ctx) => {
      await ctx.loop('loop', 1, async (count, iteration) => {
        await iteration.enqueue('named', [mail.job('ada'), mail.job('ada')]);
        await iteration.publish('event', signedUp, 'ada');
        await iteration.step('step', () => ctx.enqueue(mail, 'ada'));
        await iteration.transaction('list', overHttp, [mail.job('ada')]);
        await iteration.transaction('callback', pool, async (tx) => {
          await ctx.enqueue(mail, 'ada', { tx });
          await jobs.enqueue(mail, 'ada', { tx });
          await ctx.enqueue(mail, 'ada', { tx: null });
        });
        return count === 2 ? iteration.end() : count + 1;
      });
      return await ctx.finish(overHttp, [mail.job('ada')]);
    });
    expect(sent).toHaveLength(17);
    // Only a derived key is a version 8 UUID.
    for (const key of acted.keys()) expect(key[14]).toBe('8');
  });

  test('in each link of a chain', async () => {
    const sent = await run(async (ctx, count) => {
      await ctx.enqueue(mail, 'ada');
      if (count < 3) await ctx.enqueue(fanOut);
    });
    expect(sent).toHaveLength(3);
  });

  test('after each snooze, even if the job has died in between', async () => {
    script = async (ctx, count) => {
      if (count !== 3) await ctx.enqueue(mail, 'ping');
      if (count === 3) throw new PermanentError('Down.');
      if (count < 6) throw new Snooze('1 min');
    };
    const { id } = await jobs.enqueue(fanOut);
    expect(await drain()).toHaveLength(2);
    await jobs.retry(id);
    expect(await drain()).toHaveLength(5);
  });

  test("after a step's snooze, even if another step fails the attempt", async () => {
    const gates = createGates();
    const sent = await run((ctx, count) =>
      Promise.all([
        ctx.step('fail', () => {
          gates.open('failed');
          if (count === 1) throw new Error('Down.');
        }),
        ctx.step('poll', async () => {
          await gates.wait('failed');
          await ctx.enqueue(mail, 'ping');
          if (count === 1) throw new Snooze('1 s');
        }),
      ]),
    );
    expect(sent).toEqual(['ping', 'ping']);
  });

  test('in runBatch, because the retry may be another batch', async () => {
    script = async (ctx, count) => {
      await ctx.enqueue(mail, 'ctx');
      await jobs.enqueue(mail, 'jobs');
      if (count === 1) throw new Error('Failed halfway.');
    };
    await jobs.enqueue(inBatches);
    expect(await drain()).toEqual(['ctx', 'ctx', 'jobs', 'jobs']);
  });

  test('in onError, ctx.defer and middleware, which act for each attempt', async () => {
    const reports: Promise<unknown>[] = [];
    jobs = open({
      onError: () => void reports.push(jobs.enqueue(mail, 'onError')),
      use: [
        {
          run: async ({ type }, _ctx, next) => {
            if (type === 'fan-out') await jobs.enqueue(mail, 'middleware');
            return await next();
          },
        },
      ],
    });
    await run((ctx, count) => {
      ctx.defer(() => ctx.enqueue(mail, 'defer'));
      throw count === 1 ? new Error('Down.') : new PermanentError('Still down.');
    });
    await Promise.all(reports);
    const sent = await drain();
    expect(sent).toEqual(['defer', 'defer', 'middleware', 'middleware', 'onError', 'onError']);
  });

  test('in a shared client that has inherited the async context of an earlier attempt', async () => {
    let onMessage: (() => Promise<unknown>) | undefined;
    const sent = await retry(async () => {
      onMessage ??= AsyncResource.bind(() => jobs.enqueue(mail, 'message'));
      await onMessage();
    });
    expect(sent).toEqual(['message', 'message']);
  });

  test("with jobs.enqueue on Deno, where a request can run in a handler's async context", async () => {
    vi.stubGlobal('Deno', {});
    onTestFinished(() => void Reflect.deleteProperty(globalThis, 'Deno'));
    const sent = await retry(async (ctx) => {
      await ctx.enqueue(mail, 'ctx');
      await jobs.enqueue(mail, 'jobs');
    });
    expect(sent).toEqual(['ctx', 'jobs', 'jobs']);
  });
});

describe('when a person acts on the dead job', () => {
  const ALL = ['in a step', 'last', 'named'];

  async function die(options = {}) {
    script = async (ctx, count) => {
      await ctx.step('first', () => true, options);
      await ctx.enqueue('named', mail, 'named');
      await ctx.step('step', () => ctx.enqueue(mail, 'in a step'));
      await ctx.step('last', async () => {
        await ctx.enqueue(mail, 'last');
        if (count === 1) throw new PermanentError('Failed halfway.');
      });
    };
    const { id } = await jobs.enqueue(fanOut);
    expect(await drain()).toEqual(ALL);
    return id;
  }

  test('a retry keeps the keys', async () => {
    await jobs.retry(await die());
    expect([await drain(), requests]).toEqual([ALL, 4]);
  });

  test('a retry from a step renews them', async () => {
    await jobs.retry(await die(), { fromStep: 'first' });
    expect(await drain()).toEqual([...ALL, ...ALL].toSorted());
  });

  test('a rerun renews them', async () => {
    await jobs.rerun(await die());
    expect(await drain()).toEqual([...ALL, ...ALL].toSorted());
  });

  test("a saga's retry renews them, because their work may have been undone", async () => {
    script = async (ctx, count) => {
      await ctx.step('book', async () => !!(await ctx.enqueue(mail, 'book')), { undo: undo.job() });
      await ctx.step('confirm', () => ctx.enqueue(mail, 'confirm'));
      if (count === 1) throw new PermanentError('Sold out.');
    };
    const { id } = await jobs.enqueue(fanOut);
    await drain();
    await jobs.retry(id);
    expect(await drain()).toEqual(['book', 'book', 'confirm', 'confirm']);
  });
});
