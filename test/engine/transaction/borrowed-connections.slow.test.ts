/** Connections and transactions belong to the app, so they can be in any state. Each test uses the real libraries. */
import { once } from 'node:events';
import net from 'node:net';
import { drizzle } from 'drizzle-orm/node-postgres';
import { drizzle as drizzle1 } from 'drizzle-orm-1/node-postgres';
import { Kysely, PostgresDialect } from 'kysely';
import pg from 'pg';
import postgres from 'postgres';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { defineJob } from '../../../functions/package/index.ts';
import { processOnce } from '../../../functions/package/inbox.ts';
import { leasehold, type NodeOptions } from '../../../functions/package/node.ts';
import { useDatabase } from '../../support/fixture.ts';
import { neonPool } from './support/drivers.ts';
import { createNotes, notes } from './support/notes.ts';
import { createPrisma8Client } from './support/prisma-8-client.ts';
import { createPrismaClient } from './support/prisma-client.ts';

const send = defineJob({ type: 'email.send' });
const LEAK = `begin; insert into notes (note) values ('never committed')`;

const db = await useDatabase();
await createNotes(db.pool);

describe('a connection that the app has released inside a transaction', () => {
  describe.each([
    ['pg', async () => createPool()],
    // Like pg 8.11, its clients do not tell their transaction status.
    ['Neon', createNeonPool],
  ])('in a pool of %s', (_name, connect) => {
    test.each(['open', 'failed', 'read-only', 'still starting'])(
      'is discarded, and the job exists: %s',
      async (state) => {
        const pool = await connect();
        const { jobs, warnings } = createApp(pool);
        const client = await pool.connect();
        const leak = client.query(state === 'read-only' ? 'begin read only' : LEAK);
        if (state !== 'still starting') await leak;
        if (state === 'failed') await client.query('select 1 / 0').catch(() => undefined);
        client.release();

        const { id, outcome } = await jobs.enqueue(send);
        expect(outcome).toBe('created');
        expect(await jobIds()).toEqual([id]);
        expect(await notes(db.pool)).toEqual([]);
        expect(warnings).toEqual(['connection_in_transaction']);
      },
    );

    test('costs a healthy connection no further statement', async () => {
      const pool = await connect();
      const client = await pool.connect();
      const query = vi.spyOn(client, 'query');
      client.release();
      await createApp(pool).jobs.get('01900000-0000-7000-8000-000000000000');
      expect(query).toHaveBeenCalledTimes(1);
    });
  });

  test('is discarded even if all ten connections are like it', async () => {
    const pool = createPool();
    const clients = await Promise.all(Array.from({ length: 10 }, () => pool.connect()));
    for (const client of clients) await client.query(LEAK);
    for (const client of clients) client.release();
    const { id } = await createApp(pool).jobs.enqueue(send);
    expect(await jobIds()).toEqual([id]);
  });

  test('does not swallow the report of a finished job', async () => {
    const pool = createPool({ max: 1 });
    const leaking = defineJob({
      type: 'leak',
      run: async () => {
        await withLeak(pool);
      },
    });
    const { log } = createApp(pool);
    const jobs = leasehold({ jobs: [leaking], database: pool, logger: log });
    const running = await jobs.start();
    onTestFinished(() => running.stop());
    const { id } = await jobs.enqueue(leaking);
    const reader = createApp(db.pool).jobs;
    await expect
      .poll(() => reader.get(id), { timeout: 20_000 })
      .toMatchObject({ state: 'succeeded', attempts: 1 });
  });

  test('is named as the cause if every new connection begins a transaction', async () => {
    const pool = createPool({ max: 1 });
    pool.on('connect', (client) => void client.query('begin'));
    await expect(createApp(pool).jobs.enqueue(send)).rejects.toThrow(/commit or roll back/i);
    expect(await jobIds()).toEqual([]);
  });

  test.each<[string, () => Promise<unknown>]>([
    ['pg', () => withLeak(createPool())],
    ['Neon', async () => await withLeak(await createNeonPool())],
    ['Drizzle', async () => drizzle(await withLeak(createPool()))],
    ['Drizzle 1.0', async () => drizzle1({ client: await withLeak(createPool()) })],
    [
      'Kysely',
      async () =>
        new Kysely({ dialect: new PostgresDialect({ pool: await withLeak(createPool()) }) }),
    ],
    [
      'postgres',
      async () => {
        const sql = postgres(db.pgUrl, { max: 1, onnotice: () => undefined });
        onTestFinished(() => sql.end());
        await sql.unsafe(LEAK);
        return sql;
      },
    ],
  ])('is not committed by a transaction over %s', async (name, connect) => {
    const { jobs } = createApp(db.pool);
    const { id } = await jobs.transaction((await connect()) as pg.Pool, (tx) =>
      jobs.enqueue(send, undefined, { tx }),
    );
    const receipt = { consumer: name, sender: 'shop', event: { id } };
    const processed = await processOnce((await connect()) as pg.Pool, receipt, async () => 1);
    expect(processed).toEqual({ outcome: 'applied', value: 1 });
    expect(await jobIds()).toEqual([id]);
    expect(await notes(db.pool)).toEqual([]);
  });
});

test.each<[string, (client: pg.Client) => unknown]>([
  ['Drizzle', (client) => drizzle(client)],
  ['Drizzle 1.0', (client) => drizzle1({ client })],
])('%s on a single client loses no statement that runs beside a transaction', async (_, wrap) => {
  const client = new pg.Client(db.pgUrl);
  await client.connect();
  onTestFinished(() => client.end());
  const orm = wrap(client) as ReturnType<typeof drizzle>;
  const query = client.query.bind(client) as (...args: unknown[]) => Promise<unknown>;
  vi.spyOn(client, 'query').mockImplementationOnce((async (...begin: unknown[]) => {
    await query(...begin);
    return await orm.execute(`insert into notes (note) values ('beside')`);
  }) as never);
  const { jobs } = createApp(db.pool);
  await jobs.transaction(orm, (tx) => jobs.enqueue(send, undefined, { tx }));
  expect(await notes(db.pool)).toEqual(['beside']);
});

test.each(['no transaction', 'the next transaction'])(
  "no job exists if Prisma 7's transaction times out, and the statement reaches %s",
  async (where) => {
    const prisma = createPrismaClient(db.pgUrl);
    onTestFinished(() => prisma.$disconnect());
    const { jobs } = createApp(db.pool);
    const [waiting, rolledBack, resumed] = [signal(), signal(), signal()];
    const query = pg.Client.prototype.query as (...args: unknown[]) => Promise<unknown>;
    vi.spyOn(pg.Client.prototype, 'query').mockImplementation(async function (
      this: pg.Client,
      ...args: [{ text?: string }]
    ) {
      const { text = '' } = args[0];
      if (text.includes('enqueue_batch')) {
        waiting.resolve();
        await resumed.promise;
      }
      const result = await query.apply(this, args);
      if (text === 'ROLLBACK') setImmediate(rolledBack.resolve);
      return result;
    } as never);

    useFakeTimeouts();
    const failing = jobs
      .transaction(prisma, async (tx) => {
        await tx.$executeRawUnsafe(`insert into notes (note) values ('user')`);
        await jobs.enqueue(send, undefined, { tx });
      })
      .catch((error: unknown) => error);
    await waiting.promise;
    await vi.advanceTimersByTimeAsync(5_000);
    await rolledBack.promise;
    const resume = async (): Promise<unknown> => {
      resumed.resolve();
      return await failing;
    };
    const error = await (where === 'no transaction' ? resume() : jobs.transaction(prisma, resume));
    expect(String(error)).toMatch(/transaction/i);
    expect(await notes(db.pool)).toEqual([]);
    expect(await jobIds()).toEqual([]);
  },
);

test("no job exists if Prisma 8's transaction times out while its callback goes on", async () => {
  const prisma = createPrisma8Client({ url: db.pgUrl });
  onTestFinished(() => prisma.close());
  const { jobs } = createApp(db.pool);
  const [waiting, resumed] = [signal(), signal()];
  const late = Promise.withResolvers<PromiseSettledResult<unknown>[]>();
  useFakeTimeouts();
  const failing = jobs
    .transaction(
      prisma,
      async (tx) => {
        await tx.orm.public.Note.create({ note: 'user' });
        await jobs.enqueue(send, undefined, { tx });
        waiting.resolve();
        await resumed.promise;
        late.resolve(Promise.allSettled([jobs.enqueue(send, undefined, { tx })]));
      },
      { timeout: 10_000 },
    )
    .catch((error: unknown) => error);
  await waiting.promise;
  await vi.advanceTimersByTimeAsync(10_000);
  expect(await failing).toMatchObject({ code: 'RUNTIME.TRANSACTION_TIMEOUT' });
  resumed.resolve();
  expect(await late.promise).toMatchObject([{ status: 'rejected' }]);
  expect([await notes(db.pool), await jobIds()]).toEqual([[], []]);
});

describe('`jobs.enqueue` inside the callback of a transaction', () => {
  test('throws before it waits for the only connection, also in the inbox', async () => {
    const pool = createPool({ max: 1 });
    const { jobs } = createApp(pool);
    const receipt = { consumer: 'stock', sender: 'shop', event: { id: 'one' } };
    await expect(processOnce(pool, receipt, () => jobs.enqueue(send))).rejects.toThrow(
      'Pass { tx }',
    );
    expect(await jobIds()).toEqual([]);
  });

  test('is told from a call beside the transaction, and from one after it', async () => {
    const { jobs, warnings } = createApp(db.pool);
    const [began, beside, ended] = [signal(), signal(), signal()];
    let later: Promise<unknown> | undefined;
    const transaction = jobs.transaction(db.pool, async (tx) => {
      later = ended.promise.then(() => jobs.enqueue(send));
      began.resolve();
      await jobs.enqueue(send, undefined, { tx });
      await beside.promise;
    });
    await began.promise;
    await jobs.enqueue(send);
    beside.resolve();
    await transaction;
    await jobs.transaction(db.pool, async () => {
      ended.resolve();
      await later;
    });
    expect(warnings).toEqual([]);
  });
});

test.each(["Leasehold's own pool", 'a pool of the app without a time-out'])(
  '%s recovers after a proxy has accepted connections and never answered',
  async (kind) => {
    const target = new URL(db.pgUrl);
    const sockets: net.Socket[] = [];
    const full = signal();
    const proxy = net.createServer((near) => {
      sockets.push(near.on('error', () => undefined));
      if (sockets.length === 10) full.resolve();
      if (sockets.length <= 10) return;
      const far = net.connect(Number(target.port), target.hostname);
      near.on('close', () => far.destroy());
      near.pipe(far.on('error', () => undefined)).pipe(near);
    });
    await once(proxy.listen(0, '127.0.0.1'), 'listening');
    const url = new URL(target);
    url.port = String((proxy.address() as net.AddressInfo).port);
    vi.stubEnv('DATABASE_URL', url.href);
    const isOwn = kind.startsWith('Leasehold');
    const { jobs } = createApp(isOwn ? undefined : createPool({ connectionString: url.href }));
    onTestFinished(() => {
      vi.unstubAllEnvs();
      for (const socket of sockets) socket.destroy();
      proxy.close();
    });

    useFakeTimeouts();
    const adding = Promise.all(Array.from({ length: 10 }, () => jobs.enqueue(send)));
    await full.promise;
    // The time-out of the first attempts, and the pause before the second.
    await vi.advanceTimersByTimeAsync(20_200);
    vi.useRealTimers();
    await adding;
    expect(await jobIds()).toHaveLength(10);
  },
);

function createApp(database: NodeOptions['database']) {
  const warnings: string[] = [];
  const warned = signal();
  let advice: unknown;
  const log: NonNullable<NodeOptions['logger']> = {
    info: () => undefined,
    error: () => undefined,
    warn: (event, fields) => {
      warnings.push(event);
      advice = fields?.['advice'];
      warned.resolve();
    },
  };
  const jobs = leasehold({ jobs: [send], logger: log, ...(database && { database }) });
  return { jobs, log, warnings, warned: warned.promise, advice: () => advice };
}

function createPool(options: pg.PoolConfig = {}): pg.Pool {
  const pool = new pg.Pool({ connectionString: db.pgUrl, ...options });
  onTestFinished(() => pool.end());
  return pool;
}

async function createNeonPool(): Promise<pg.Pool> {
  const { pool, close } = await neonPool(db.pgUrl);
  onTestFinished(close);
  return pool as unknown as pg.Pool;
}

async function withLeak(pool: pg.Pool): Promise<pg.Pool> {
  const client = await pool.connect();
  await client.query(LEAK);
  client.release();
  return pool;
}

async function jobIds(): Promise<string[]> {
  const { rows } = await db.pool.query<{ id: string }>('select id from leasehold.jobs');
  return rows.map(({ id }) => id);
}

function useFakeTimeouts(): void {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
  onTestFinished(() => void vi.useRealTimers());
}

function signal(): PromiseWithResolvers<void> {
  return Promise.withResolvers<void>();
}
