/**
 * The idempotency keys of jobs that a job adds, as a provider that honours keys sees them. Restores are tested in
 * `database/restore.slow.test.ts`.
 */
import { neon } from '@neondatabase/serverless';
import { uuidv7 } from 'uuidv7';
import { beforeEach, describe, expect, test } from 'vitest';

import {
  defineEvent,
  defineJob,
  PermanentError,
  Snooze,
  unchecked,
} from '../../../functions/package/index.ts';
import type { JobContext, JobRequest } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import type { NodeOptions } from '../../../functions/package/node.ts';
import { useApp } from '../../support/app.ts';
import { advanceClock, NO_GRACE } from '../../support/clock.ts';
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
  runBatch: async (all, ctx) => {
    for (const { context } of all)
      await context.finish(pool, (tx) => ctx.enqueue(mail, 'ada', { tx }));
  },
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

/** Only a derived key is a version 8 UUID. */
const isDerived = (key: string): boolean => key[14] === '8';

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
)('with %s', { tags: 'slow' }, (_name, add) => {
  test.each(['handler', 'step'])(
    'each job that a retried %s adds again has its own key, because it may find other work',
    async (where) => {
      const work = async (ctx: JobContext, count: number) => {
        await add(ctx, ['ada', 'bob']);
        if (count === 1) throw new Error('Failed halfway.');
      };
      const sent = await run((ctx, count) =>
        where === 'step' ? ctx.step('mail', () => work(ctx, count)) : work(ctx, count),
      );
      expect(sent).toEqual(['ada', 'ada', 'bob', 'bob']);
      for (const key of acted.keys()) expect(isDerived(key)).toBe(false);
    },
  );
});

describe.each(['finish', 'ctx.transaction'])('the callback of %s', { tags: 'slow' }, (call) => {
  const commit = (ctx: JobContext, work: (tx: object) => Promise<unknown>) =>
    call === 'finish'
      ? ctx.finish(pool, work)
      : ctx.transaction('save', pool, async (tx) => {
          await work(tx);
        });

  test('gives equal jobs different keys, across calls and within a list', async () => {
    const sent = await run((ctx) =>
      commit(ctx, async (tx) => {
        await ctx.enqueue(mail, 'ada', { tx });
        await jobs.enqueue(mail, 'ada', { tx });
        await ctx.enqueue([mail.job('ada'), mail.job('ada')], { tx });
        await ctx.publish([signedUp.event('ada'), signedUp.event('ada')], { tx });
      }),
    );
    expect([sent.length, [...acted.keys()].every(isDerived)]).toEqual([6, true]);
  });

  /** A rollback stands in for a restore here. Returns the keys that each of two runs gave its jobs. */
  async function addTwice(toJobs: (run: number) => JobRequest[]): Promise<string[][]> {
    const keys: string[][] = [];
    await run((ctx, count) =>
      commit(ctx, async (tx) => {
        await jobs.enqueue(toJobs(count), { tx });
        const { rows } = await (tx as typeof pool).query<{ key: string }>(
          `select leasehold.idempotency_key_of(j) as key from leasehold.jobs j where type = 'mail' order by 1`,
        );
        if (keys.push(rows.map(({ key }) => key)) === 1) throw new Error('Rolled back.');
      }),
    );
    return keys;
  }

  test('gives the same keys when it runs again, with other orders, due times and headers from middleware', async () => {
    jobs = open({
      use: [{ enqueue: ({ headers }, next) => ((headers['trace'] = uuidv7()), next()) }],
    });
    const [first, second] = await addTwice((count) =>
      count === 1
        ? [mail.job({ a: 1, at: new Date(0) }), mail.job('ada')]
        : [mail.job('ada', { delay: '1 s' }), mail.job({ at: new Date(0), a: 1 })],
    );
    expect([second, second?.length]).toEqual([first, 2]);
  });

  test.each(
    Object.entries<(text: string) => JobRequest>({
      payload: (text) => mail.job(text),
      "payload's type": (text) => mail.job(text === 'a1' ? new Date(0) : new Date(0).toISOString()),
      id: () => mail.job('ada', { id: uuidv7() }),
      uniqueKey: (text) => mail.job('ada', { uniqueKey: text }),
      dedupKey: (text) => mail.job('ada', { dedupKey: text }),
      orderingKey: (text) => mail.job('ada', { orderingKey: text }),
      debounce: (text) => mail.job('ada', { debounce: { key: text, wait: '1 s' } }),
      headers: (text) => mail.job('ada', { headers: { tenant: text } }),
    }),
  )('gives a new key if only the %s differs', async (_name, toJob) => {
    expect(new Set((await addTwice((count) => [toJob(`a${count}`)])).flat()).size).toBe(2);
  });
});

describe('new work gets a new key', () => {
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
    // The plain step and the call with `tx: null` would add their jobs again in a retry.
    expect([...acted.keys()].filter(isDerived)).toHaveLength(13);
  });

  test('in each link of a chain', async () => {
    const sent = await run(async (ctx, count) => {
      await ctx.enqueue('mail', mail, 'ada');
      if (count < 3) await ctx.enqueue('next', fanOut);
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

  test('for each job of a batch that finishes by itself', async () => {
    await jobs.enqueue([inBatches.job(), inBatches.job()]);
    expect([await drain(), [...acted.keys()].every(isDerived)]).toEqual([['ada', 'ada'], true]);
  });
});

describe('when a person acts on the dead job', { tags: 'slow' }, () => {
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

  test('a retry repeats only the job of the step that failed', async () => {
    await jobs.retry(await die());
    expect([await drain(), requests]).toEqual([[...ALL, 'last'].toSorted(), 4]);
  });

  test('a retry from a step renews the keys', async () => {
    await jobs.retry(await die(), { fromStep: 'first' });
    expect(await drain()).toEqual([...ALL, ...ALL].toSorted());
  });

  test('a rerun renews the keys', async () => {
    await jobs.rerun(await die());
    expect(await drain()).toEqual([...ALL, ...ALL].toSorted());
  });

  test("a saga's retry renews the keys, because their work may have been undone", async () => {
    script = async (ctx, count) => {
      await ctx.step('book', async () => !!(await ctx.enqueue(mail, 'book')), { undo: undo.job() });
      await ctx.enqueue('confirm', mail, 'confirm');
      if (count === 1) throw new PermanentError('Sold out.');
    };
    const { id } = await jobs.enqueue(fanOut);
    await drain();
    await jobs.retry(id, { fromStep: 'confirm' });
    expect(await drain()).toEqual(['book', 'book', 'confirm', 'confirm']);
  });
});
