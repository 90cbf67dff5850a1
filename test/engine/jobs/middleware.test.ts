/** Middleware, through `leasehold/node`, the client and `leasehold/testing`. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { neon } from '@neondatabase/serverless';
import { describe, expect, test } from 'vitest';
import { z } from 'zod';

import { defineJob, PermanentError, Snooze } from '../../../functions/package/index.ts';
import type { Job, Middleware } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { rehearse, runBatchOnce, runOnce } from '../../../functions/package/testing.ts';
import { createFullClient, work } from '../../../functions/package/pull.ts';
import type { JobOptions } from '../../../shared/handlers/define-job.ts';
import { NO_GRACE } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const db = await useDatabase();
const { http } = db;

const tenant = new AsyncLocalStorage<unknown>();
const tenants: Middleware = {
  enqueue: (job, next) => {
    job.headers['tenant'] ??= tenant.getStore() as string | undefined;
    return next();
  },
  run: (job, _context, next) => tenant.run(job.headers['tenant'], next),
};
const whoAmI = defineJob({ type: 'who', run: () => tenant.getStore() ?? 'nobody' });

function createApp(jobs: readonly Job[], use: readonly Middleware[], logger = new RecordingLog()) {
  const access = () => ({ name: 'tester', scopes: 'everything' as const });
  return leasehold({ jobs, use, logger, access, database: db.pool, ...NO_GRACE });
}

/** Notes what `next` gives a `run` hook. */
function watch(seen: unknown[]): Middleware {
  return {
    run: (_job, _context, next) =>
      next().then(
        (end) => seen.push(end),
        (error: unknown) => seen.push(error),
      ),
  };
}

let types = 0;
/** Runs one attempt of a new job, and returns how the job stands then. */
async function runWith(
  use: readonly Middleware[],
  options: Omit<JobOptions<string, undefined, undefined>, 'type'>,
) {
  const job = defineJob({ ...options, type: `job.${(types += 1)}` });
  const app = createApp([job], use);
  const { id } = await app.enqueue(job);
  await app.runDue();
  return await app.get(id);
}

async function countJobs(): Promise<number> {
  return (await db.pool.query('select from leasehold.job_state')).rows.length;
}

describe('adding', () => {
  test('each job runs as the tenant that added it, in every way to add, and not as the one that runs the worker', async () => {
    const sql = neon(http.connectionString);
    const seen: string[] = [];
    const note = defineJob({
      type: 'note',
      schema: z.string(),
      run: ({ payload }) => void seen.push(`${payload} ${String(tenant.getStore())}`),
    });
    const parent = defineJob({
      type: 'parent',
      run: async (_job, ctx) => {
        await ctx.enqueue('note', note, 'ctx.enqueue');
        await ctx.spawn('children', [note.job('spawn')]);
        await ctx.transaction('a', db.pool, async (tx) => {
          await ctx.enqueue(note, 'ctx.transaction', { tx });
        });
        await ctx.transaction('b', sql, [note.job('ctx.transaction with a list')]);
        await ctx.finish(db.pool, (tx) => ctx.enqueue(note, 'finish', { tx }));
      },
    });
    const last = defineJob({
      type: 'last',
      run: (_job, ctx) => ctx.finish(sql, [note.job('finish with a list')]),
    });
    const web = createApp([note, parent, last], [tenants]);
    const request = async (): Promise<void> => {
      await web.enqueue(note, 'enqueue');
      await web.enqueue([note.job('enqueue of a list'), parent.job(), last.job()]);
      await web.transaction(db.pool, (tx) => web.enqueue(note, 'transaction', { tx }));
      await web.transaction(sql, [sql`select 1`, note.job('transaction with a list')]);
    };
    await Promise.all([tenant.run('acme', request), tenant.run('globex', request)]);
    await web.enqueue(note, 'alone');

    await tenant.run('worker', () => createApp([note, parent, last], [tenants]).runDue());
    const ways = ['enqueue', 'transaction', 'transaction with a list'].flatMap((way) => [
      way,
      `ctx.${way}`,
    ]);
    ways.push('enqueue of a list', 'spawn', 'finish', 'finish with a list');
    const expected = ways.flatMap((way) => [`${way} acme`, `${way} globex`]);
    expect(seen.toSorted()).toEqual([...expected, 'alone undefined'].toSorted());
  });

  test('the first middleware is the outermost, and next ends when the job is written or has run', async () => {
    const order: string[] = [];
    const named = (name: string): Middleware => ({
      enqueue: async (_job, next) => {
        order.push(`${name} adds to ${await countJobs()}`);
        await next();
        order.push(`${name} added to ${await countJobs()}`);
      },
      run: async (_job, _context, next) => {
        order.push(`${name} runs`);
        await next();
        order.push(`${name} ran`);
      },
    });
    await runWith([named('a'), {}, named('b')], { run: () => void order.push('handler') });
    expect(order.join(', ')).toBe(
      'a adds to 0, b adds to 0, b added to 1, a added to 1, a runs, b runs, handler, b ran, a ran',
    );
  });

  test('if a hook throws or forgets next for one job, no job of the call is added', async () => {
    const picky: Middleware = {
      enqueue: (job, next) => {
        if (job.headers['do'] === 'throw') throw new Error('No tenant.');
        return job.headers['do'] === 'forget' ? undefined : next().catch(() => undefined);
      },
    };
    const app = createApp([whoAmI], [picky]);
    const add = (what: string) =>
      app.enqueue([whoAmI.job(), whoAmI.job(undefined, { headers: { do: what } })]);
    await expect(add('throw')).rejects.toThrow('No tenant.');
    await expect(add('forget')).rejects.toThrow('"enqueue" hook of a middleware ended without');
    // The hook swallows the database's error, and the caller still gets it.
    await expect(app.enqueue(whoAmI, undefined, { maxAttempts: 0 })).rejects.toMatchObject({
      code: 'invalid_request',
    });
    expect(await countJobs()).toBe(0);
  });

  test.for<[string, NonNullable<Middleware['enqueue']>]>([
    ['after', (_job, next) => next().then(() => Promise.reject(new Error('401')))],
    ['during', (_job, next) => Promise.all([next(), Promise.reject(new Error('401'))])],
  ])(
    'what a hook throws %s the write is logged, and the caller gets its job',
    async ([, enqueue]) => {
      const log = new RecordingLog();
      const parent = defineJob({
        type: 'spawner',
        run: (_job, ctx) => ctx.spawn('children', [whoAmI.job()]),
      });
      const app = createApp([whoAmI, parent], [tenants, { enqueue }], log);
      const added = [
        await app.enqueue(parent),
        ...(await app.enqueue([whoAmI.job()])),
        await app.transaction(db.pool, (tx) => app.enqueue(whoAmI, undefined, { tx })),
      ];
      await app.runDue();
      for (const { id } of added) expect(await app.get(id)).toMatchObject({ state: 'succeeded' });
      await expect(app.enqueue(whoAmI, undefined, { maxAttempts: 0 })).rejects.toThrow(
        /401|attempts/i,
      );
      expect(log.events.filter((event) => event === 'middleware_failed')).toHaveLength(4);
    },
  );

  test('a function in `use` is rejected', () => {
    expect(() => createApp([], [(() => undefined) as Middleware])).toThrow(
      'must contain only objects',
    );
  });
});

describe('running', () => {
  const boom = new Error('Boom.');
  const fail = (): never => {
    throw boom;
  };

  const ENDINGS: [string, JobOptions<string, undefined, undefined>['run'], unknown, object][] = [
    ['returns', () => 7, { outcome: 'returned', result: 7 }, { state: 'succeeded', result: 7 }],
    ['sleeps', (_job, ctx) => ctx.sleep('nap', '1 h'), { outcome: 'waiting' }, {}],
    ['waits', (_job, ctx) => ctx.waitFor('go'), { outcome: 'waiting' }, {}],
    ['snoozes', () => Promise.reject(new Snooze('1 h')), { outcome: 'waiting' }, {}],
    ['throws', fail, boom, { state: 'dead' }],
    [
      'throws in a step',
      (_job, ctx) => ctx.step('a', fail),
      // The last error of a step is stored, and the handler gets that copy.
      expect.objectContaining({
        name: 'Error',
        message: 'Boom.',
        stack: expect.stringContaining('middleware.test.ts') as string,
      }),
      { state: 'dead' },
    ],
    [
      'hangs',
      () => new Promise(() => undefined),
      expect.objectContaining({ code: 'run_deadline_exceeded' }),
      { state: 'dead' },
    ],
  ];
  for (const [name, run, end, job] of ENDINGS) {
    test(
      `a hook sees a job that ${name}, and cannot hide a failure`,
      name === 'hangs' ? { tags: 'slow' } : {},
      async () => {
        const [outer, inner] = [[], []];
        const timeout = name === 'hangs' ? '1 s' : '1 min';
        const options = { run: run ?? fail, maxAttempts: 1, timeout } as const;
        expect(await runWith([watch(outer), watch(inner)], options)).toMatchObject(job);
        expect([outer, inner]).toEqual([[end], [end]]);
      },
    );
  }

  test('a hook sees a job that was cancelled as stopped', async () => {
    const seen: unknown[] = [];
    await runWith([watch(seen)], {
      run: async (job, ctx) => {
        await createApp([], []).cancel(job.id);
        await ctx.sleep('nap', '1 h');
      },
    });
    expect(seen).toEqual([{ outcome: 'stopped' }]);
  });

  test('without next the attempt fails, and a late next starts nothing', async () => {
    let runs = 0;
    let late: (() => Promise<unknown>) | undefined;
    const forgetful: Middleware = { run: (_job, _context, next) => void (late = next) };
    const job = await runWith([forgetful], { maxAttempts: 1, run: () => (runs += 1) });
    expect(job?.state).toBe('dead');
    expect(JSON.stringify(job)).toContain('ended without calling next()');
    await expect(late?.()).rejects.toThrow('without calling next()');
    expect(runs).toBe(0);
  });

  test('the handler runs once and to its end, if a hook calls next twice and awaits neither', async () => {
    let runs = 0;
    const careless: Middleware = {
      run: (_job, _context, next) => {
        void next();
        void next();
      },
    };
    const run = async (): Promise<number> => (await countJobs()) && (runs += 1);
    expect(await runWith([careless], { run })).toMatchObject({ state: 'succeeded', result: 1 });
    expect(runs).toBe(1);
  });

  test('what a hook throws counts as the error of the handler, unless the job has succeeded or waits', async () => {
    const seen: unknown[] = [];
    const later: Middleware = { run: () => Promise.reject(new Snooze('1 h')) };
    expect((await runWith([watch(seen), later], { run: fail, maxAttempts: 1 }))?.state).toBe(
      'scheduled',
    );
    expect(seen).toEqual([{ outcome: 'waiting' }]);

    const final: Middleware = {
      run: async (_job, _context, next) => {
        await next().catch(() => undefined);
        throw new PermanentError('No use.', { code: 'mapped' });
      },
    };
    expect((await runWith([final], { run: fail }))?.state).toBe('dead');
    expect((await runWith([final], { run: () => 1 }))?.state).toBe('succeeded');
    await runWith([watch(seen), final], { run: (_job, ctx) => ctx.sleep('nap', '1 h') });
    expect(seen).toEqual([{ outcome: 'waiting' }, { outcome: 'waiting' }]);
  });

  test('a collector that answers 401 to the flush of the guide sends no mail twice', async () => {
    let mails = 0;
    const provider = { forceFlush: () => Promise.reject(new Error('401 Unauthorized')) };
    const flush: Middleware = {
      run: async (_job, _context, next) => {
        try {
          await next();
        } finally {
          await provider.forceFlush();
        }
      },
    };
    const mail = defineJob({ type: 'mail', run: () => (mails += 1) });
    const batch = defineJob({ type: 'mails', runBatch: () => void (mails += 1) });
    const log = new RecordingLog();
    const app = createApp([mail, batch], [flush], log);
    await app.enqueue([mail.job(), batch.job()]);
    expect(await app.runDue()).toMatchObject({ succeeded: 2, failed: 0 });
    expect(log.events.filter((event) => event === 'middleware_failed')).toHaveLength(2);

    const url = 'https://shop.test/leasehold';
    const client = createFullClient({ url, fetch: (request) => app.fetch(request), use: [flush] });
    await client.enqueue('pulled.mail');
    const stop = new AbortController();
    await work(client, 'pulled.mail', () => (stop.abort(), (mails += 1)), {
      logger: { info: fail, warn: fail, error: fail },
      signal: stop.signal,
      wait: '0 s',
    });
    expect(await countJobs()).toBe(0);
    expect((await runOnce(mail, undefined, { use: [flush] })).result).toBe(4);
  });

  test('middleware and onError learn from the database whether the job will be tried again', async () => {
    const heard: Record<string, unknown[]> = {};
    const hear = (type: string, ...what: unknown[]) => void (heard[type] ??= []).push(...what);
    const ask: Middleware = {
      run: async (job, ctx, next) => {
        await expect(ctx.willRetry()).rejects.toThrow('after next()');
        await next().catch(() => undefined);
        hear(job.type, await ctx.willRetry());
        throw new PermanentError('This changes nothing.', { code: 'too_late' });
      },
    };
    const guard: Middleware = { run: (job, _ctx, next) => (job.type === 'kept' ? fail() : next()) };
    const jobs = [
      defineJob({ type: 'again', run: fail }),
      defineJob({ type: 'kept', run: () => 1 }),
      defineJob({ type: 'used.up', run: fail, maxAttempts: 1 }),
      defineJob({
        type: 'final',
        run: () => Promise.reject(new PermanentError('No.', { code: 'no' })),
      }),
      defineJob({ type: 'escalates', run: fail }),
      defineJob({ type: 'fine', run: () => 1 }),
    ];
    const app = leasehold({
      jobs,
      queues: { escalates: { onExhausted: 'escalate', escalateAfter: 1 } },
      use: [tenants, ask, guard],
      onError: (_error, job) => hear(`${job.type} onError`, job.willRetry, tenant.getStore()),
      logger: new RecordingLog(),
      database: db.pool,
    });
    const added = await tenant.run('acme', () => app.enqueue(jobs.map((job) => job.job())));
    await app.runDue();
    const retries = { again: true, kept: true, 'used.up': false, final: false, escalates: false };
    for (const [type, willRetry] of Object.entries(retries))
      expect(heard).toMatchObject({
        [type]: [willRetry],
        [`${type} onError`]: [willRetry, 'acme'],
      });
    expect([heard['fine'], heard['fine onError']]).toEqual([[false], undefined]);
    const states = await Promise.all(added.map(async ({ id }) => (await app.get(id))?.state));
    expect(states).toEqual(['retrying', 'retrying', 'dead', 'dead', 'escalated', 'succeeded']);
  });

  test("hooks wrap each job of a batch, and the batch runs as nobody's tenant", async () => {
    const seen: unknown[] = [];
    const calls: unknown[] = [];
    const batch = defineJob({
      type: 'batch',
      runBatch: (jobs) => {
        calls.push([tenant.getStore(), ...jobs.map(({ headers }) => headers['tenant'])]);
        jobs[1]?.fail(boom);
      },
    });
    const app = createApp([batch], [watch(seen), tenants]);
    for (const name of ['acme', 'globex']) await tenant.run(name, () => app.enqueue(batch));
    await app.runDue();
    expect(calls).toEqual([[undefined, 'acme', 'globex']]);
    expect(new Set(seen)).toEqual(new Set([boom, { outcome: 'returned', result: undefined }]));
  });
});

test('the client and a pull worker carry a tenant over HTTP', async () => {
  const app = createApp([], []);
  const url = 'https://shop.test/leasehold';
  const client = createFullClient({ url, fetch: (request) => app.fetch(request), use: [tenants] });
  await tenant.run('acme', () => client.enqueue('pulled'));
  await tenant.run('globex', () => client.enqueue([{ type: 'pulled' }]));
  const seen: unknown[] = [];
  const stop = new AbortController();
  const run = (): void => {
    if (seen.push(tenant.getStore()) === 2) stop.abort();
  };
  await work(client, 'pulled', run, { signal: stop.signal, wait: '0 s' });
  expect(seen).toEqual(['acme', 'globex']);
});

test('runOnce, runBatchOnce and rehearse take the same middleware', async () => {
  const use = [tenants];
  const parent = defineJob({
    type: 'parent',
    run: async (_job, ctx) => {
      await ctx.step('add', async () => {
        await ctx.enqueue(whoAmI);
      });
      await ctx.spawn('children', [whoAmI.job()]);
      return tenant.getStore();
    },
  });
  const child = { type: 'who', payload: null, headers: { tenant: 'acme' } };
  const ran = { result: 'acme', enqueued: [child, child] };
  expect(await tenant.run('acme', () => runOnce(parent, undefined, { use }))).toEqual(ran);
  expect(await rehearse(parent, undefined, { use, headers: child.headers })).toMatchObject(ran);
  await expect(runOnce(whoAmI, undefined, { use: [{ run: () => 1 }] })).rejects.toThrow('next()');

  const seen: unknown[] = [];
  const batch = defineJob({ type: 'batch', runBatch: (jobs) => jobs[0]?.succeed(1) });
  await runBatchOnce(batch, [undefined, undefined], { use: [watch(seen)] });
  expect(seen).toEqual([{ outcome: 'returned', result: 1 }, { outcome: 'returned' }]);
});
