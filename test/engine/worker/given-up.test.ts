/**
 * When exactly a transaction of `ctx` is given up, and how it is rolled back. outliving-code.test.ts has the table of what code can
 * still do after its attempt, and transaction/abandoned.test.ts repeats the rollbacks with each library.
 */
// @module-tag slow
import { drizzle } from 'drizzle-orm/node-postgres';
import { drizzle as drizzle1 } from 'drizzle-orm-1/node-postgres';
import { Kysely, PostgresDialect, sql as kyselyTag } from 'kysely';
import pg from 'pg';
import postgres4 from 'postgres-4';
import { describe, expect, onTestFinished, test, vi } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import type { BatchJob, JobContext, Middleware } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { ABORT_GRACE_MS } from '../../../shared/lib/limits.ts';
import { startDatabaseProxy } from '../../hosts/support/database-proxy.ts';
import { advanceClock } from '../../support/clock.ts';
import { createGates } from '../../support/node-app.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { next, polled, useEndings } from '../transaction/support/endings.ts';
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
    ctx.finish(sql as unknown as pg.Pool, async (tx) => {
      await (tx as unknown as typeof sql)`select pg_sleep(600)`;
    }),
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
  const attempt = await start('its timeout', (ctx) => ctx.finish(slow, (tx) => tx.query(INSERT)));
  await pause.reached;
  const ending = attempt.end();
  await expect.poll(() => app.log.events).toContain('write_rejected');
  await pause.wake();
  await ending;
  expect([await stored(attempt.id), await notes(pool)]).toMatchObject([
    { state: 'succeeded' },
    ['row'],
  ]);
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

test(
  'the cancel for a waiting rollback cannot hit the next user of its connection',
  { tags: 'slow' },
  async () => {
    // With this delay, the rollback is still under way when the server has taken the cancel.
    const proxy = await startDatabaseProxy(app.database.pgUrl, 50);
    const db = new pg.Pool({ connectionString: proxy.url, max: 1 });
    onTestFinished(() => db.end().finally(() => proxy.close()));
    const attempt = await start('its timeout', (ctx) =>
      ctx.finish(db, (tx) =>
        Promise.all([tx.query('select pg_sleep(600)'), Promise.reject(new Error('no stock'))]),
      ),
    );
    await expect.poll(countSleeping).toBe(1);
    await attempt.end();
    await expect.poll(countOpen).toBe(0);
    await expect.poll(() => db.totalCount).toBe(0);
    // One connection for the transaction, and one for its only cancel.
    expect(proxy.connections()).toBe(2);
  },
);

test('a client that a hanging handler created goes on adding jobs', async () => {
  const [pause, waiting] = [createPause(), [] as ((added: unknown) => void)[]];
  const attempt = await start('its timeout', () => {
    // The timer inherits the handler's async context.
    const timer = setInterval(() => {
      for (const done of waiting.splice(0)) jobs.enqueue(next).then(done, done);
    }, 1);
    onTestFinished(() => clearInterval(timer));
    return pause.before(() => undefined);
  });
  await pause.reached;
  await attempt.end();
  expect(await new Promise((done) => waiting.push(done))).toMatchObject({ outcome: 'created' });
});

test.each([
  ['commits', 'succeeded', ['row']],
  ['throws', 'retrying', []],
])(
  'a handler that returns while its `ctx.transaction` is open waits until that %s',
  async (how, outcome, rows) => {
    const pause = createPause();
    const { working } = await start('its timeout', async (ctx) => {
      const saving = ctx.transaction('save', pool, async (tx) => {
        await pause.before(() => tx.query(INSERT));
        if (how === 'throws') throw new Error('no stock');
      });
      // As in `forEach(async …)`, something awaits the step, but the handler doesn't.
      void Promise.allSettled([saving]);
      await pause.reached;
    });
    await expect.poll(() => app.log.events).toContain('step_not_awaited');
    await pause.wake();
    expect([(await working).body, await notes(pool)]).toMatchObject([{ outcome }, rows]);
  },
);

describe('a handler that has called `finish`', () => {
  const count = (event: string) => app.log.events.filter((one) => one === event).length;

  test.each(['waits', 'throws'])(
    'and has not awaited it gets the outcome of a callback that %s',
    async (how) => {
      const pause = createPause();
      const { id, working } = await start('its timeout', (ctx) => {
        void ctx.finish(pool, async (tx) => {
          await pause.before(() => tx.query(INSERT));
          if (how === 'throws') throw new Error('no stock');
        });
      });
      await pause.reached;
      expect(await stored(id)).toMatchObject({ state: 'running' });
      await pause.wake();
      expect([(await working).body, await notes(pool)]).toMatchObject(
        how === 'throws' ? [{ outcome: 'retrying' }, []] : [{ outcome: 'succeeded' }, ['row']],
      );
    },
  );

  test.each([
    ['fails if nobody has looked at it', false, 'retrying'],
    ['succeeds if it has caught that error', true, 'succeeded'],
  ])('which then failed, %s', async (_, isCaught, outcome) => {
    const { working } = await start('its timeout', async (ctx) => {
      const finishing = ctx.finish(pool, () => Promise.reject(new Error('no stock')));
      // This waits without the handler's code ever calling the promise's own `then`.
      await Promise.prototype.then.call(finishing, undefined, () => undefined);
      if (isCaught) await finishing.catch(() => undefined);
    });
    expect((await working).body).toMatchObject({ outcome });
  });

  test('and has not awaited it times out if the callback hangs', async () => {
    const pause = createPause();
    const attempt = await start('its timeout', (ctx) => {
      void ctx.finish(pool, () => pause.before(() => undefined));
    });
    await pause.reached;
    expect(await attempt.end()).toMatchObject({ outcome: 'retrying' });
    await expect.poll(countOpen).toBe(0);
  });

  test("keeps running if a heartbeat finds no lease before the commit's response arrives", async () => {
    const pause = createPause();
    const slow = faultyPool(pool, { after: () => pause.before(() => undefined) });
    const attempt = await start('a lost lease', async (ctx) => {
      await ctx.finish(slow, (tx) => tx.query(INSERT));
      ctx.signal.throwIfAborted();
    });
    await pause.reached;
    await attempt.beat();
    await pause.wake();
    expect((await attempt.working).body).toMatchObject({ outcome: 'succeeded' });
    expect([count('handler_stopped'), count('failed_after_finish')]).toEqual([0, 0]);
  });

  test.each(['its timeout', 'a shutdown'] as const)('gives up its slot at %s', async (ending) => {
    const pause = createPause();
    const attempt = await start('a lost lease', async (ctx) => {
      await ctx.finish(pool, (tx) => tx.query(INSERT));
      await pause.before(() => ctx.signal.reason);
    });
    await pause.reached;
    await attempt.beat();
    if (ending === 'a shutdown') attempt.shutDown();
    else attempt.time.skip(100_000);
    await expect.poll(() => count('handler_stopped')).toBe(1);
    attempt.time.skip(ABORT_GRACE_MS);
    expect((await attempt.working).body).toMatchObject({ outcome: 'succeeded' });
    const why = ending === 'a shutdown' ? 'shutdown' : 'run_deadline_exceeded';
    expect([await pause.wake(), count('job_lease_lost')]).toMatchObject([{ why }, 0]);
  });

  test.each(
    Object.entries<(ctx: JobContext) => unknown>({
      throws: () => Promise.reject(new Error('no stock')),
      'calls a step': (ctx) => ctx.step('late', () => 1),
    }),
  )('and then %s has succeeded, with a warning', async (_, goOn) => {
    const { working } = await start('its timeout', async (ctx) => {
      await ctx.finish(pool, (tx) => tx.query(INSERT));
      await goOn(ctx);
    });
    expect((await working).body).toMatchObject({ outcome: 'succeeded' });
    expect([count('failed_after_finish'), count('job_lease_lost')]).toEqual([1, 0]);
  });

  test('in a workflow can still add jobs, with a name or without', async () => {
    const { working } = await start('its timeout', async (ctx) => {
      await ctx.step('first', () => 1);
      await ctx.finish(pool, (tx) => tx.query(INSERT));
      await Promise.all([ctx.enqueue('named', next), ctx.enqueue(next), jobs.enqueue(next)]);
    });
    expect([(await working).body, await countAdded()]).toMatchObject([{ outcome: 'succeeded' }, 3]);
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
    'middleware adds a job after a timeout, and stores a job that it held up',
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
      await pause.wake();
      expect(await countAdded()).toBe(2);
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

  test("a cancel of a batch's first job doesn't stop what the batch adds for the others", async () => {
    const pause = createPause();
    const { own, ids } = await startWorker(
      {
        batchSize: 3,
        runBatch: (_, ctx) =>
          pause.before(() => Promise.all([ctx.enqueue(next), ctx.publish(polled, 1)])),
      },
      [],
      3,
    );
    await pause.reached;
    await own.cancel(ids[0] as string);
    expect(await pause.wake()).toMatchObject([{ outcome: 'created' }, {}]);
  });

  test.each(
    Object.entries<(job: BatchJob<unknown>) => Promise<unknown>>({
      enqueue: ({ context }) => context.enqueue(next),
      finish: ({ context }) => context.finish(pool, (tx) => tx.query(INSERT)),
    }),
  )("if a cancelled job's %s ends its batch, the others keep their attempts", async (_, write) => {
    const gates = createGates();
    const { own, ids } = await startWorker(
      {
        batchSize: 3,
        maxAttempts: 1,
        runBatch: async (all) => {
          gates.open('started');
          await gates.wait('cancelled');
          for (const job of all) await write(job);
        },
      },
      [],
      3,
    );
    await gates.wait('started');
    await own.cancel(ids[0] as string);
    gates.open('cancelled');
    await expect
      .poll(() => Promise.all(ids.map(async (id) => (await stored(id))?.state)))
      .toEqual(['cancelled', 'succeeded', 'succeeded']);
  });

  test(
    'a handler that has lost its lease ends at its first step, so that its retry starts',
    { tags: 'slow' },
    async () => {
      const gates = createGates();
      const ran: number[] = [];
      const { own, logger, ids } = await startWorker({
        lease: '5 s',
        run: async ({ attempt }, ctx) => {
          gates.open('started');
          await gates.wait('lost');
          await ctx.step('first', () => ran.push(attempt));
        },
      });
      await gates.wait('started');
      await advanceClock(pool, '1 min');
      await expect.poll(() => logger.events).toContain('job_lease_lost');
      gates.open('lost');
      await own.wake();
      await expect.poll(() => stored(ids[0] as string)).toMatchObject({ state: 'succeeded' });
      expect(ran).toEqual([2]);
    },
  );
});
