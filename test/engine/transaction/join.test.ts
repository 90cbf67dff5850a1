/** `{ tx }`: jobs in a transaction that the app has opened. Kills and frozen functions are in acceptance/tx.test.ts. */
import pg from 'pg';
import { uuidv7 } from 'uuidv7';
import { beforeAll, beforeEach, describe, expect, onTestFinished, test } from 'vitest';
import * as z from 'zod';

import { defineEvent, defineJob } from '../../../functions/package/index.ts';
import type { JobContext } from '../../../functions/package/index.ts';
import { runOnce } from '../../../functions/package/testing.ts';
import { useApp } from '../../support/app.ts';
import { advanceClock, startClock } from '../../support/clock.ts';
import { untilBlocked } from '../../support/locks.ts';
import { DRIVERS, openDriver } from './support/drivers.ts';
import type { Driver } from './support/drivers.ts';
import { HOSTS } from './support/hosts.ts';
import { withJobs } from '../../support/with-jobs.ts';
import { listLibraries } from './support/libraries.ts';

/** Characters that a library might take for a parameter. */
const AWKWARD = `? $1 $& :name \\ ' " 🚀`;
const ran = new Map<string, unknown>();
const schema = z.object({ name: z.string() });
const placed = defineEvent({
  type: 'placed',
  schema,
  key: ({ name }) => name,
  outbox: { aggregateType: 'order', aggregateId: ({ name }) => name },
});
const mail = defineJob({
  type: 'mail',
  schema,
  uniqueKey: ({ name }) => name,
  run: ({ payload, headers }) => void ran.set(payload.name, headers['tenant']),
});
const listener = defineJob({ type: 'listener', on: [placed], run: () => undefined });
let handle: (context: JobContext) => unknown;
const parent = defineJob({ type: 'parent', run: (_, context) => handle(context) });
const unique = () => ({ name: uuidv7() });

const {
  app,
  jobs,
  stored: readJob,
  wakeUps,
  work,
} = withJobs(await useApp({ jobs: [mail, listener, parent] }));
const { pool, pgUrl } = app.database;

describe.each(Object.entries(HOSTS))('on %s', (_host, startHost) => {
  beforeEach(() => startClock(pool, 'running'));

  for (const [name, group] of listLibraries({ tags: 'release' }))
    test(
      `with ${name}, a job runs after a commit and not after a rollback, with its schema, keys and middleware`,
      group,
      async () => {
        const host = await startHost({
          jobs: [mail],
          database: pool,
          use: [{ enqueue: (job, next) => ((job.headers['tenant'] = AWKWARD), next()) }],
        });
        onTestFinished(() => host.stop());
        const { jobs } = host;
        const driver = await openDriver(name, pgUrl);
        onTestFinished(() => driver.close());
        const [kept, id] = [unique(), uuidv7()];
        await host.request(async () => {
          const failing = driver.begin(async ({ tx }) => {
            await jobs.enqueue(mail, unique(), { tx, id });
            await jobs.enqueue(mail, { name: 1 as never }, { tx });
          });
          await expect(failing).rejects.toMatchObject({ code: 'invalid_request' });
          await driver.begin(async ({ tx }) => {
            const first = await jobs.enqueue(mail, kept, { tx });
            expect(await jobs.enqueue(mail, kept, { tx })).toEqual({
              ...first,
              outcome: 'duplicate',
            });
            expect(await jobs.get(first)).toBeUndefined();
          });
        });
        await expect.poll(() => ran.get(kept.name), { interval: 10 }).toBe(AWKWARD);
        expect(await jobs.get(id)).toBeUndefined();
      },
    );

  test('a transaction may hold the only connection of the pool', { tags: 'slow' }, async () => {
    const single = new pg.Pool({ connectionString: pgUrl, max: 1 });
    const job = defineJob({ type: 'alone', run: () => 'done', onCancel: () => undefined });
    const own = await startHost({ jobs: [job], database: single });
    const tx = await single.connect();
    await tx.query('begin');
    const added = await own.request(() => own.jobs.enqueue(job, undefined, { tx }));
    await tx.query('commit');
    tx.release();
    expect(await own.jobs.result(added)).toBe('done');
    await own.stop();
    await single.end();
  });
});

for (const name of Object.keys(DRIVERS)) {
  describe(
    `with ${name}`,
    !['pg', 'postgres', 'Drizzle over pg'].includes(name) ? { tags: 'slow' } : {},
    () => {
      let driver: Driver;
      beforeAll(async () => {
        driver = await openDriver(name, pgUrl);
        return () => driver.close();
      });

      test('batches and events join too, and a savepoint takes its jobs back', async () => {
        const addAll = async (tx: object) => [
          ...(await jobs.enqueue([mail.job(unique())], { tx })),
          ...(await jobs.enqueue(
            Array.from({ length: 20 }, () => parent.job(undefined, { delay: '1 h' })),
            { tx },
          )),
          ...(await jobs.publish(placed, unique(), { tx })).jobs,
          ...(await jobs.publish([placed.event(unique())], { tx })).flatMap((event) => event.jobs),
        ];
        const lists = await driver.begin(async ({ tx, execute }) => {
          await execute('savepoint mine');
          const undone = await addAll(tx);
          await execute('rollback to mine');
          return [undone, await addAll(tx)];
        });
        const stored = lists.map((list) =>
          pool.query('select from leasehold.jobs where id = any ($1)', [list.map(({ id }) => id)]),
        );
        expect(await Promise.all(stored)).toMatchObject([{ rowCount: 0 }, { rowCount: 23 }]);
      });

      test('a `tx` that has ended, or the client in its place, adds nothing', async () => {
        const id = uuidv7();
        const ended = await driver.begin(async ({ tx }) => ({ tx }));
        // Postgres.js 4 rejects it before we can, and Drizzle wraps that error in its own.
        const adding = jobs.enqueue(mail, unique(), { id, ...ended }).catch((error: Error) => {
          throw error.message.startsWith('Failed query') ? error.cause : error;
        });
        await expect(adding).rejects.toThrow(/transaction|released/i);
        await expect(jobs.enqueue(mail, unique(), { id, tx: driver.db as object })).rejects.toThrow(
          '"tx" is not',
        );
        expect(await readJob(id)).toBeNull();
      });

      test('an error of ours has the code that it has without `tx`', async () => {
        const { id } = await jobs.enqueue(mail, unique());
        await expect(
          driver.begin(({ tx }) => jobs.enqueue(mail, unique(), { id, tx })),
        ).rejects.toMatchObject({ code: 'job_id_conflict' });
      });
    },
  );
}

test.each([
  'postgres',
  'Drizzle over pg',
  'Kysely',
  'Drizzle 1.0 over pg',
  'Prisma 7',
  'Prisma 8',
  'Knex',
  'TypeORM',
  'Sequelize',
  'MikroORM',
])('an open transaction of %s cannot open another', { tags: 'slow' }, async (name) => {
  const driver = await openDriver(name, pgUrl);
  await driver.save(jobs, async ({ tx }) => {
    await expect(jobs.transaction(tx as pg.Pool, async () => 1)).rejects.toThrow(
      'This is an open transaction',
    );
  });
  await driver.close();
});

async function begin(): Promise<pg.PoolClient> {
  await wakeUps();
  const tx = await pool.connect();
  onTestFinished(() => tx.release(true));
  await tx.query('begin');
  return tx;
}

test('any library joins through a function, on which nothing polls', { tags: 'slow' }, async () => {
  const client = await begin();
  let statements = 0;
  const { id } = await jobs.enqueue(mail, unique(), {
    tx: (text, values) => ((statements += 1), client.query(text, values)),
  });
  // This waits until the producer has stopped asking, and has called the dispatcher.
  expect(await wakeUps()).not.toEqual([]);
  await client.query('commit');
  expect(statements).toBe(2);
  expect(await readJob(id)).not.toBeNull();
});

test('a transaction that is not passed as `{ tx }` is an error', async () => {
  const tx = await begin();
  for (const options of [tx, { transaction: tx }] as never[]) {
    for (const add of [
      () => jobs.enqueue(mail, unique(), options),
      () => jobs.enqueue([mail.job(unique())], options),
      () => jobs.publish(placed, unique(), options),
      () => jobs.publish([placed.event(unique())], options),
      () => jobs.transaction(pool, () => jobs.enqueue(mail, unique())),
      () => jobs.transaction(pool, async () => 1, { isolationLevel: '; select 1' as never }),
    ])
      await expect(add()).rejects.toMatchObject({ code: 'invalid_request' });
  }
});

test('`ctx.enqueue` and `ctx.publish` join, add nothing after a cancel, and work in `runOnce`', async () => {
  const tx = await begin();
  const { id } = await jobs.enqueue(parent);
  const seen: unknown[] = [];
  handle = async (context) => {
    const added = [
      await context.enqueue(mail, unique(), { tx }),
      ...(await context.publish(placed, unique(), { tx })).jobs,
    ];
    const look = async () => {
      for (const job of added) seen.push((await jobs.get(job.id))?.state);
    };
    await look();
    await tx.query('commit and chain');
    await look();
    await jobs.cancel(id);
    await context.enqueue(mail, unique(), { tx }).catch((error: Error) => seen.push(error.name));
    await tx.query('commit');
  };
  await work('parent');
  await expect.poll(() => seen).toEqual([undefined, undefined, 'queued', 'queued', 'AbortError']);
  handle = (context) =>
    Promise.all([
      context.enqueue(mail, unique(), { tx }),
      context.publish(placed, unique(), { tx }),
    ]);
  await expect(runOnce(parent)).rejects.toThrow('cannot know whether your own transaction commits');
});

test('leasehold.announce_commit, leasehold.wait_for_commits and leasehold.announcement_lock: polls go on until one has seen the commit', async () => {
  const tx = await pool.connect();
  onTestFinished(() => tx.release(true));
  const nextIn = async (from = '') => {
    const text = `select extract(epoch from leasehold.next_wake(served) - now())::float8 as seconds
      from (select null::jsonb as served ${from} offset 0) first`;
    return (await pool.query<{ seconds: number | null }>(text)).rows[0]?.seconds;
  };
  await tx.query(
    `begin; select pg_advisory_xact_lock(1), leasehold.enqueue(leasehold.new_job_id(), 'q', 't', '1')`,
  );
  expect(await nextIn()).toBeNull();
  await tx.query('select leasehold.announce_commit()');
  await advanceClock(pool, '29 s');
  expect(await nextIn()).toBeCloseTo(0.5);
  await advanceClock(pool, '32 s');
  expect(await nextIn()).toBeCloseTo(60);
  // This poll has its snapshot from before the commit, and tries the locks after it.
  const polling = nextIn('from pg_advisory_xact_lock(1)');
  await untilBlocked(pool);
  await tx.query('commit');
  expect(await polling).toBeCloseTo(0.5);
  expect(await nextIn()).toBeNull();
});
