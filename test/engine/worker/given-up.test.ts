/**
 * Code that we gave up adds nothing more, while code that we still wait for keeps its rights. The rollbacks are tested with each
 * library in transaction/abandoned.test.ts.
 */
import { drizzle } from 'drizzle-orm/node-postgres';
import { drizzle as drizzle1 } from 'drizzle-orm-1/node-postgres';
import { Kysely, PostgresDialect, sql as kyselyTag } from 'kysely';
import pg from 'pg';
import postgres4 from 'postgres-4';
import { describe, expect, onTestFinished, test, vi } from 'vitest';

import { defineJob, JobStopped } from '../../../functions/package/index.ts';
import type { JobContext, Middleware } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { runOnce } from '../../../functions/package/testing.ts';
import { outsideCallback } from '../../../shared/jobs/tx.ts';
import { ABORT_GRACE_MS, HANDLER_GRACE_MS } from '../../../shared/lib/limits.ts';
import { startDatabaseProxy } from '../../hosts/support/database-proxy.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { ENDINGS, next, polled, STEP_TIMEOUT, useEndings } from '../transaction/support/endings.ts';
import type { Ending } from '../transaction/support/endings.ts';
import { faultyPool } from '../transaction/support/faulty-pool.ts';
import { notes } from '../transaction/support/notes.ts';

const { app, jobs, pool, hooks, start, stored, countOpen, countAdded } = await useEndings();
const INSERT = `insert into notes (note) values ('row')`;

const SLEEPING = `select from pg_stat_activity where datname = current_database() and wait_event = 'PgSleep'`;
const countSleeping = async () => (await pool.query(SLEEPING)).rowCount;

/** Lets a handler hang until the test wakes it, and hands the test what the handler's next call returned or threw. */
function createPause() {
  const [reached, woken] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const outcome = Promise.withResolvers<unknown>();
  return {
    reached: reached.promise,
    before: async (call: () => unknown): Promise<void> => {
      reached.resolve();
      await woken.promise;
      outcome.resolve(
        await Promise.resolve()
          .then(call)
          .catch((error: unknown) => error),
      );
    },
    wake: () => (woken.resolve(), outcome.promise),
  };
}

type Write = (ctx: Pick<JobContext, 'enqueue' | 'publish'>) => Promise<unknown>;
const WRITES = Object.entries<Write>({
  'ctx.enqueue': (ctx) => ctx.enqueue(next),
  'ctx.enqueue of a list': (ctx) => ctx.enqueue([next.job(), next.job()]),
  'ctx.publish': (ctx) => ctx.publish(polled, 1),
  'jobs.enqueue': () => jobs.enqueue(next),
  'jobs.publish': () => jobs.publish(polled, 1),
  'jobs.transaction': () => jobs.transaction(pool, (tx) => jobs.enqueue(next, undefined, { tx })),
  'jobs.schedules.upsert': () => jobs.schedules.upsert('next', next, { cron: '0 9 * * *' }),
  'jobs.queues.pause': () => jobs.queues.pause('next'),
});

/** Returns the writes that weren't rejected, how many jobs were added, and how many rejections were logged. */
async function tryWrites(
  ending: Ending,
  toHandler: (run: (ctx: Parameters<Write>[0]) => Promise<void>) => Parameters<typeof start>[1],
) {
  const pause = createPause();
  const tryAll = async (ctx: Parameters<Write>[0]) => {
    const allowed = [];
    for (const [name, write] of WRITES)
      if (!((await write(ctx).catch((error: unknown) => error)) instanceof JobStopped))
        allowed.push(name);
    return allowed;
  };
  const attempt = await start(
    ending,
    toHandler((ctx) => pause.before(() => tryAll(ctx))),
  );
  await pause.reached;
  await attempt.end();
  const allowed = await pause.wake();
  const logged = app.log.events.filter((event) => event === 'write_rejected').length;
  return { allowed, added: await countAdded(), logged };
}

const ALL_REJECTED = { allowed: [], added: 0, logged: WRITES.length };
const ALSO_ROLLED_BACK = { ...ALL_REJECTED, logged: WRITES.length + 1 };

describe.each(ENDINGS)('after %s', (ending) => {
  test.each(
    Object.entries<Parameters<typeof tryWrites>[1]>({
      'the handler': (run) => run,
      'its step': (run) => (ctx) => ctx.step('poll', () => run(ctx)),
      runBatch: (run) => ({ batch: (_, ctx) => run(ctx as JobContext) }),
    }),
  )('each write of %s is rejected and logged', async (_, toHandler) => {
    expect(await tryWrites(ending, toHandler)).toEqual(ALL_REJECTED);
  });

  test('each write of a callback that was rolled back is rejected and logged', async () => {
    const tried = await tryWrites(
      ending,
      (run) => (ctx) => ctx.finish(pool, () => outsideCallback(() => run(ctx))),
    );
    expect(tried).toEqual(ALSO_ROLLED_BACK);
  });
});

test('each write of a step that timed out is rejected and logged', async () => {
  const tried = await tryWrites(
    "a step's timeout",
    (run) => (ctx) => ctx.step('poll', () => run(ctx), STEP_TIMEOUT),
  );
  expect(tried).toEqual(ALL_REJECTED);
});

test('each write of a callback whose step timed out is rejected and logged', async () => {
  const tried = await tryWrites(
    "a step's timeout",
    (run) => (ctx) =>
      ctx.transaction('poll', pool, () => outsideCallback(() => run(ctx)), STEP_TIMEOUT),
  );
  expect(tried).toEqual(ALSO_ROLLED_BACK);
});

test('a handler that hangs beside a step adds nothing after its timeout', async () => {
  const [pause, isInStep] = [createPause(), Promise.withResolvers<void>()];
  const attempt = await start('its timeout', (ctx) =>
    Promise.all([
      ctx.step('beside', () => new Promise<void>(() => isInStep.resolve())),
      pause.before(() => jobs.enqueue(next)),
    ]),
  );
  await isInStep.promise;
  // The step gets less time than the handler, so the scheduler ends the attempt first.
  await attempt.stop();
  await attempt.working;
  expect(await pause.wake()).toBeInstanceOf(JobStopped);
});

test('if a step throws, its other branches add nothing more, and the step is retried', async () => {
  const pause = createPause();
  const { working } = await start('its timeout', (ctx) =>
    Promise.all([
      ctx.step('fan out', async () => {
        await Promise.all([pause.before(() => ctx.enqueue(next)), Promise.reject(new Error('no'))]);
      }),
      ctx.step('beside', async () => {
        await pause.reached;
        await new Promise(setImmediate);
        await pause.wake();
      }),
    ]),
  );
  expect((await working).body).toMatchObject({ outcome: 'retrying' });
  expect(await pause.wake()).toBeInstanceOf(JobStopped);
});

test('a job does not succeed if its handler swallows the error of a `finish` that was cut off', async () => {
  const { working } = await start('its timeout', {
    batch: (all) =>
      Promise.allSettled(
        all.map(({ context }) =>
          context.finish(pool, (tx) => tx.query('select pg_terminate_backend(pg_backend_pid())')),
        ),
      ),
  });
  expect((await working).body).toMatchObject({ outcome: 'retrying' });
});

test('`jobs.transaction` in a handler waits for the database until its callback has begun', async () => {
  let refusals = 0;
  const refusing = {
    totalCount: 0,
    idleCount: 0,
    connect: () =>
      refusals++ === 0 ? Promise.reject(new Error('connect ECONNREFUSED')) : pool.connect(),
  } as unknown as pg.Pool;
  const { working } = await start('its timeout', async () => {
    await jobs.transaction(refusing, (tx) => tx.query(INSERT));
  });
  expect([(await working).body, await notes(pool)]).toMatchObject([
    { outcome: 'succeeded' },
    ['row'],
  ]);
});

test('the running statement of Postgres.js 4 is cancelled', async () => {
  const sql = postgres4(app.database.pgUrl);
  onTestFinished(() => sql.end({ timeout: 0.1 }));
  const attempt = await start('its timeout', (ctx) =>
    ctx.finish(
      sql as unknown as pg.Pool,
      async (tx) => void (await (tx as unknown as typeof sql)`select pg_sleep(600)`),
    ),
  );
  await expect.poll(countSleeping).toBe(1);
  await attempt.end();
  await expect.poll(countOpen).toBe(0);
});

test('a step that lost a race is rolled back, while its handler goes on', async () => {
  const isOpen = Promise.withResolvers<void>();
  const { id, working } = await start('its timeout', async (ctx) => {
    await ctx.race('first', {
      slow: () => ctx.transaction('slow', pool, () => new Promise<void>(() => isOpen.resolve())),
      quick: () => ctx.step('quick', () => isOpen.promise),
    });
    await ctx.step('after', async () => {
      await expect.poll(countOpen).toBe(0);
    });
    await ctx.enqueue('next', next);
  });
  await working;
  expect([await stored(id), await countAdded()]).toMatchObject([{ state: 'succeeded' }, 1]);
});

test('a handler that has thrown adds the job that it had begun to add, but no later one', async () => {
  const pause = createPause();
  const { working } = await start('its timeout', (ctx) => {
    void pause.before(async () => {
      await ctx.schedules.upsert('next', next, { cron: '0 9 * * *' }).catch(() => undefined);
      return await ctx.enqueue(next);
    });
    void ctx.enqueue(next);
    throw new Error('The poll took too long.');
  });
  await working;
  expect(await pause.wake()).toBeInstanceOf(JobStopped);
  await expect.poll(countAdded).toBe(1);
});

test('a handler that has returned keeps its context, because no retry would add its jobs', async () => {
  const pause = createPause();
  const { working } = await start(
    'its timeout',
    (ctx) => void pause.before(() => ctx.enqueue(next)),
  );
  await working;
  expect(await pause.wake()).toMatchObject({ outcome: 'created' });
});

test('`ctx.defer` and `onError` still add jobs after a timeout', async () => {
  const pause = createPause();
  hooks.onError = () => jobs.enqueue(next);
  const attempt = await start('its timeout', (ctx) => {
    ctx.defer(() => ctx.enqueue(next));
    ctx.defer(() => jobs.transaction(pool, (tx) => jobs.enqueue(next, undefined, { tx })));
    return pause.before(() => ctx.defer(() => jobs.enqueue(next)));
  });
  await pause.reached;
  await attempt.end();
  expect(await countAdded()).toBe(3);
  await pause.wake();
  await expect.poll(countAdded).toBe(4);
});

test('a handler that ignores its signal still commits during its grace', async () => {
  const pause = createPause();
  const attempt = await start('its timeout', (ctx) =>
    ctx.finish(pool, async (tx) => {
      await pause.before(() => ctx.enqueue(next, undefined, { tx }));
      await tx.query(INSERT);
    }),
  );
  await pause.reached;
  // Stretch the grace, so that it doesn't end on a busy machine.
  const { after } = attempt.time.timer;
  vi.spyOn(attempt.time.timer, 'after').mockImplementation((ms, fire) =>
    after(ms === ABORT_GRACE_MS ? 60_000 : ms, fire),
  );
  await attempt.stop();
  await pause.wake();
  await attempt.working;
  expect(await stored(attempt.id)).toMatchObject({ state: 'succeeded' });
  expect([await notes(pool), await countAdded()]).toEqual([['row'], 1]);
});

test('a commit that was sent is not cancelled', async () => {
  const pause = createPause();
  const slow = faultyPool(pool, { before: () => pause.before(() => undefined) });
  const attempt = await start('its timeout', () =>
    jobs.transaction(slow, (tx) => tx.query(INSERT)),
  );
  await pause.reached;
  const ending = attempt.end();
  await expect.poll(() => stored(attempt.id)).toMatchObject({ state: 'retrying' });
  await pause.wake();
  await ending;
  await expect.poll(() => notes(pool)).toEqual(['row']);
});

test('a rollback that waits behind a statement gets through', { tags: 'slow' }, async () => {
  const attempt = await start('its timeout', (ctx) =>
    ctx.finish(pool, (tx) =>
      Promise.all([tx.query('select pg_sleep(600)'), Promise.reject(new Error('no stock'))]),
    ),
  );
  await expect.poll(countSleeping).toBe(1);
  await attempt.end();
  await expect.poll(countOpen).toBe(0);
});

describe('a client that a handler created', () => {
  /** Its timer inherits the handler's async context, and adds a job for each message. */
  function createClient() {
    const waiting: ((added: unknown) => void)[] = [];
    const timer = setInterval(() => {
      for (const done of waiting.splice(0)) jobs.enqueue(next).then(done, done);
    }, 1);
    onTestFinished(() => clearInterval(timer));
    return () => new Promise((done) => waiting.push(done));
  }

  test('is rejected for a limited time if the handler hangs, and not at all once it ends', async () => {
    const pause = createPause();
    let receive!: ReturnType<typeof createClient>;
    const attempt = await start('its timeout', () => {
      receive = createClient();
      return pause.before(() => undefined);
    });
    await pause.reached;
    await attempt.end();
    // However late a slow handler wakes up, its first call is rejected.
    attempt.time.skip(3_600_000);
    expect(await receive()).toBeInstanceOf(JobStopped);
    expect(await receive()).toBeInstanceOf(JobStopped);
    // The grace counts from the first rejection, so only now is the handler taken for hung.
    attempt.time.skip(HANDLER_GRACE_MS);
    expect(await receive()).toMatchObject({ outcome: 'created' });

    const second = createPause();
    const again = await start('its timeout', () => {
      receive = createClient();
      return second.before(() => undefined);
    });
    await second.reached;
    await again.end();
    await second.wake();
    expect(await receive()).toMatchObject({ outcome: 'created' });
  });

  test('is never rejected on Deno, where requests inherit that context too', async () => {
    vi.stubGlobal('Deno', {});
    onTestFinished(() => void Reflect.deleteProperty(globalThis, 'Deno'));
    const pause = createPause();
    const attempt = await start('its timeout', (ctx) =>
      pause.before(() => Promise.allSettled([jobs.enqueue(next), ctx.enqueue(next)])),
    );
    await pause.reached;
    await attempt.end();
    expect(await pause.wake()).toMatchObject([{ status: 'fulfilled' }, { status: 'rejected' }]);
  });
});

describe('a query that an abandoned callback sends later runs nowhere', () => {
  async function insertLate(db: unknown, insert: (tx: never) => Promise<unknown>) {
    const pause = createPause();
    const attempt = await start('its timeout', (ctx) =>
      ctx.finish(db as pg.Pool, (tx) => pause.before(() => insert(tx as never))),
    );
    await pause.reached;
    await attempt.end();
    await expect.poll(countOpen).toBe(0);
    return [(await pause.wake()) instanceof Error, await notes(pool)];
  }

  test.each<[string, (client: pg.Client) => unknown]>([
    ['Drizzle', (client) => drizzle(client)],
    ['Drizzle 1.0', (client) => drizzle1({ client })],
  ])('with %s on a single connection, which the app can then use again', async (_, wrap) => {
    const client = new pg.Client({ connectionString: app.database.pgUrl });
    await client.connect();
    onTestFinished(() => client.end());
    const db = wrap(client) as ReturnType<typeof drizzle>;
    expect(await insertLate(db, async (tx: typeof db) => await tx.execute(INSERT))).toEqual([
      true,
      [],
    ]);
    await db.execute(INSERT);
  });

  test(
    "with a connection of Prisma 8's serverless client, which the app can then use again",
    { tags: 'slow' },
    async () => {
      const { createServerlessPrisma8 } = await import('../transaction/support/prisma-8-client.ts');
      const db = await createServerlessPrisma8().connect({ url: app.database.pgUrl });
      onTestFinished(() => db.close());
      const insert = (tx: typeof db) => tx.orm.public.Note.create({ note: 'row' });
      expect(await insertLate(db, insert)).toEqual([true, []]);
      await insert(db);
    },
  );

  test('with a precompiled query of Kysely', async () => {
    const db = new Kysely<object>({ dialect: new PostgresDialect({ pool }) });
    const query = kyselyTag.raw(INSERT).compile(db);
    expect(
      await insertLate(db, (tx: typeof db) => tx.withoutPlugins().executeQuery(query)),
    ).toEqual([true, []]);
  });
});

test(
  'a lost reply to `begin` gives its connection back to the pool',
  { tags: 'slow' },
  async () => {
    const proxy = await startDatabaseProxy(app.database.pgUrl);
    const db = new pg.Pool({ connectionString: proxy.url, max: 1 });
    onTestFinished(() => db.end().finally(() => proxy.close()));
    const held = proxy.holdResponse('BEGIN');
    const attempt = await start('its timeout', (ctx) => ctx.finish(db, (tx) => tx.query(INSERT)));
    await held;
    await attempt.end();
    expect((await db.query('select 1')).rowCount).toBe(1);
    await expect.poll(countOpen).toBe(0);
  },
);

describe('with a worker of the app', () => {
  async function startWorker(
    options: Partial<Parameters<typeof defineJob>[0]>,
    use: Middleware[] = [],
    count = 1,
  ) {
    const job = defineJob({ type: 'own', ...options } as Parameters<typeof defineJob>[0]);
    const logger = new RecordingLog();
    const own = leasehold({ jobs: [job, next], database: pool, logger, use });
    const added = await own.enqueue(
      Array.from({ length: count }, () => job.job(undefined as never)),
    );
    const worker = await own.start();
    onTestFinished(() => worker.stop({ timeout: '10 ms' }));
    return { own, worker, logger, ids: added.map(({ id }) => id) };
  }

  test('a shutdown rolls back nothing while the lease lasts', async () => {
    const pause = createPause();
    const { worker, logger, ids } = await startWorker({
      run: (_, ctx) => ctx.finish(pool, (tx) => pause.before(() => tx.query(INSERT))),
    });
    await pause.reached;
    await worker.stop({ timeout: '10 ms' });
    expect(logger.events).toContain('handler_stopped');
    await pause.wake();
    await expect.poll(() => stored(ids[0] as string)).toMatchObject({ state: 'succeeded' });
    expect(await notes(pool)).toEqual(['row']);
  });

  test('after a shutdown, a transaction ends with the lease', { tags: 'slow' }, async () => {
    const pause = createPause();
    const { worker } = await startWorker({
      lease: '5 s',
      run: (_, ctx) => ctx.finish(pool, (tx) => pause.before(() => tx.query(INSERT))),
    });
    await pause.reached;
    await worker.stop({ timeout: '10 ms' });
    await expect.poll(countOpen).toBe(0);
    expect(await pause.wake()).toBeInstanceOf(Error);
  });

  test(
    'middleware adds a job after a timeout, but cannot store a job that it held up',
    { tags: 'slow' },
    async () => {
      const pause = createPause();
      const middleware: Middleware = {
        enqueue: (job, go) => (job.headers['slow'] ? pause.before(go) : go()),
        run: (job, _, go) =>
          go().catch(async (error: unknown) => {
            if (job.type === 'own') await own.enqueue(next);
            throw error;
          }),
      };
      const { own } = await startWorker(
        {
          timeout: '1 s',
          run: (_, ctx) => ctx.enqueue(next, undefined, { headers: { slow: 'yes' } }),
        },
        [middleware],
      );
      await expect.poll(countAdded).toBe(1);
      expect(await pause.wake()).toBeInstanceOf(JobStopped);
      expect(await countAdded()).toBe(1);
    },
  );

  test('a batch goes on adding jobs after one of its jobs has failed', async () => {
    const pause = createPause();
    const { ids } = await startWorker(
      {
        batchSize: 2,
        runBatch: ([first], ctx) => {
          first?.fail(new Error('no stock'));
          return pause.before(() => Promise.all([ctx.enqueue(next), first?.context.enqueue(next)]));
        },
      },
      [],
      2,
    );
    await expect.poll(() => stored(ids[0] as string)).toMatchObject({ state: 'retrying' });
    await pause.wake();
    expect(await countAdded()).toBe(2);
  });
});

test('the test kit rejects the write of a step that timed out, too', async () => {
  const pause = createPause();
  const job = defineJob({
    type: 'poll',
    run: (_, ctx) =>
      ctx.step('poll', () => pause.before(() => ctx.enqueue(next)), {
        timeout: '1 ms',
        maxAttempts: 1,
      }),
  });
  await runOnce(job, undefined).catch(() => undefined);
  expect(await pause.wake()).toBeInstanceOf(JobStopped);
});
