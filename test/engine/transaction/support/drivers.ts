import { neonConfig, Pool as NeonPool } from '@neondatabase/serverless';
import { sql as drizzleTag } from 'drizzle-orm';
import { drizzle as drizzleOverNeon } from 'drizzle-orm/neon-serverless';
import { drizzle as drizzleOverPg } from 'drizzle-orm/node-postgres';
import { drizzle as drizzleOverPostgresJs } from 'drizzle-orm/postgres-js';
import type { Kysely as KyselyClient, KyselyPlugin } from 'kysely';
import pg from 'pg';
import postgres from 'postgres';

import type { Jobs } from '../../../../functions/app/jobs-types.ts';
import { processOnce } from '../../../../functions/package/inbox.ts';
import { createOpener } from '../../../../shared/database/adapters.ts';
import type {
  Transaction,
  Transactional,
  TransactionClient,
} from '../../../../shared/database/adapters.ts';
import type { JobContext } from '../../../../shared/handlers/context.ts';
import type { Enqueue } from '../../../../shared/jobs/enqueue.ts';
import type { Publish } from '../../../../shared/jobs/define-event.ts';
import { startWebSocketProxy } from './websocket-proxy.ts';

/** A library as its user has it, connected to a database. */
export interface Driver {
  /** The client of the library. */
  readonly db: unknown;
  /** Runs a transaction as an app does, without Leasehold. */
  begin<Value>(run: (open: Writable & { readonly tx: object }) => Promise<Value>): Promise<Value>;
  /** Runs `jobs.transaction` with the client of the library. */
  save<Value>(jobs: Jobs, run: (open: OpenForJobs) => Promise<Value>): Promise<Value>;
  /** Runs the `finish` of a job with it. */
  finish(context: JobContext, run: (open: OpenForJobs) => Promise<unknown>): Promise<void>;
  /** Runs a step of a job as a transaction. */
  step(context: JobContext, run: (open: OpenForJobs) => Promise<void>): Promise<unknown>;
  /** Applies an event of the inbox. */
  receive(jobs: Jobs, eventId: string, run: (open: OpenForJobs) => Promise<void>): Promise<unknown>;
  /** Runs a transaction for code that needs only the adapter. */
  transact<Value>(run: (open: OpenTransaction) => Promise<Value>): Promise<Value>;
  close(): Promise<void>;
}

interface Writable {
  /** A write of the user with the usual call of the library: `insert into notes (note) values (…)`. */
  write(note: string): Promise<void>;
  /** Any statement of the user. */
  execute(text: string): Promise<void>;
}

export interface OpenForJobs extends Writable {
  /** The transaction of the library. */
  readonly tx: unknown;
  readonly enqueue: Enqueue;
  readonly publish: Publish;
}

export interface OpenTransaction extends Writable {
  readonly transaction: Transaction;
}

/** Connects each library to the database of a connection string. The large ones load only when a test needs them. */
export const DRIVERS: Readonly<Record<string, (url: string) => Promise<Driver>>> = {
  pg: async (url) => pgDriver(poolOf(url)),

  postgres: async (url) => overPostgresJs(postgres(url)),

  'postgres with camel-case columns': async (url) =>
    overPostgresJs(postgres(url, { transform: postgres.camel })),

  'Neon over a WebSocket': async (url) => {
    const { pool, close } = await neonPool(url);
    return driverOf(
      pool,
      (tx, note) => tx.query(INSERT, [note]),
      (tx, text) => tx.query(text),
      close,
    );
  },

  'Drizzle over pg': async (url) => {
    const pool = poolOf(url);
    const db = drizzleOverPg(pool);
    return driverOf(
      db,
      (tx, note) => tx.execute(drizzleInsert(note)),
      (tx, text) => tx.execute(drizzleTag.raw(text)),
      () => pool.end(),
    );
  },

  'Drizzle over postgres': async (url) => {
    const sql = postgres(url);
    const db = drizzleOverPostgresJs(sql);
    return driverOf(
      db,
      (tx, note) => tx.execute(drizzleInsert(note)),
      (tx, text) => tx.execute(drizzleTag.raw(text)),
      () => sql.end({ timeout: 0.1 }),
    );
  },

  'Drizzle over Neon': async (url) => {
    const { pool, close } = await neonPool(url);
    const db = drizzleOverNeon(pool);
    return driverOf(
      db,
      (tx, note) => tx.execute(drizzleInsert(note)),
      (tx, text) => tx.execute(drizzleTag.raw(text)),
      close,
    );
  },

  'Drizzle 1.0 over pg': async (url) => {
    const { sql: tag } = await import('drizzle-orm-1');
    const { drizzle } = await import('drizzle-orm-1/node-postgres');
    const client = poolOf(url);
    return driverOf(
      drizzle({ client }),
      (tx, note) => tx.execute(tag`insert into notes (note) values (${note})`),
      (tx, text) => tx.execute(tag.raw(text)),
      () => client.end(),
    );
  },

  'Drizzle 1.0 over postgres': async (url) => {
    const { sql: tag } = await import('drizzle-orm-1');
    const { drizzle } = await import('drizzle-orm-1/postgres-js');
    const client = postgres(url);
    return driverOf(
      drizzle({ client }),
      (tx, note) => tx.execute(tag`insert into notes (note) values (${note})`),
      (tx, text) => tx.execute(tag.raw(text)),
      () => client.end({ timeout: 0.1 }),
    );
  },

  'Drizzle 1.0 over Neon': async (url) => {
    const { sql: tag } = await import('drizzle-orm-1');
    const { drizzle } = await import('drizzle-orm-1/neon-serverless');
    const { pool: client, close } = await neonPool(url);
    return driverOf(
      drizzle({ client }),
      (tx, note) => tx.execute(tag`insert into notes (note) values (${note})`),
      (tx, text) => tx.execute(tag.raw(text)),
      close,
    );
  },

  Kysely: (url) => overKysely(url, []),

  'Kysely with camel-case columns': async (url) => {
    const { CamelCasePlugin } = await import('kysely');
    return await overKysely(url, [new CamelCasePlugin()]);
  },

  // We use internals of these two, so the oldest supported version must have them too.
  'the oldest Drizzle': async (url) => {
    const { sql: oldestDrizzleTag } = await import('drizzle-orm-oldest');
    const { drizzle: oldestDrizzle } = await import('drizzle-orm-oldest/node-postgres');
    const pool = poolOf(url);
    const db = oldestDrizzle(pool);
    return driverOf(
      db,
      (tx, note) => tx.execute(oldestDrizzleTag`insert into notes (note) values (${note})`),
      (tx, text) => tx.execute(oldestDrizzleTag.raw(text)),
      () => pool.end(),
    );
  },

  'the oldest Kysely': async (url) => {
    const { Kysely, PostgresDialect, sql: oldestKyselyTag } = await import('kysely-oldest');
    const db = new Kysely<object>({
      dialect: new PostgresDialect({ pool: listeningPool(url) }),
    });
    return driverOf(
      db,
      (tx, note) => oldestKyselyTag`insert into notes (note) values (${note})`.execute(tx),
      (tx, text) => oldestKyselyTag.raw(text).execute(tx),
      () => db.destroy(),
    );
  },

  'Prisma 7': async (url) => {
    const { createPrismaClient } = await import('./prisma-client.ts');
    const prisma = createPrismaClient(url);
    return driverOf(
      prisma,
      (tx, note) => tx.$executeRawUnsafe(INSERT, note),
      (tx, text) => tx.$executeRawUnsafe(text),
      () => prisma.$disconnect(),
    );
  },

  'Prisma 8': async (url) => {
    const { createPrisma8Client, toTemplate } = await import('./prisma-8-client.ts');
    const db = createPrisma8Client({ url });
    return driverOf(
      db,
      (tx, note) => tx.orm.public.Note.create({ note }),
      (tx, text) => tx.execute(tx.raw.sql(toTemplate(text)).affectedCount().build()),
      () => db.close(),
    );
  },

  Knex: async (url) => {
    const { default: knex } = await import('knex');
    const db = knex({ client: 'pg', connection: url });
    return driverOf(
      db,
      (tx, note) => tx('notes').insert({ note }),
      (tx, text) => tx.raw(text),
      () => db.destroy(),
    );
  },

  TypeORM: async (url) => {
    const { DataSource } = await import('typeorm');
    const db = await new DataSource({ type: 'postgres', url }).initialize();
    return driverOf(
      db,
      (tx, note) => tx.query(INSERT, [note]),
      (tx, text) => tx.query(text),
      () => db.destroy(),
    );
  },

  Sequelize: async (url) => {
    const { Sequelize } = await import('sequelize');
    const db = new Sequelize(url, { logging: false });
    return driverOf(
      db,
      (transaction, note) => db.query(INSERT, { bind: [note], transaction }),
      (transaction, text) => db.query(text, { transaction }),
      () => db.close(),
    );
  },

  MikroORM: async (clientUrl) => {
    const { MikroORM } = await import('@mikro-orm/postgresql');
    const orm = await MikroORM.init({
      clientUrl,
      entities: [],
      discovery: { warnWhenNoEntities: false },
    });
    return driverOf(
      orm.em.fork(),
      (em, note) => em.execute('insert into notes (note) values (?)', [note]),
      (em, text) => em.execute(text),
      () => orm.close(),
    );
  },
};

/** `pg` on a pool that the test already has. */
export function pgDriver(pool: pg.Pool): Driver {
  return driverOf(
    pool,
    (tx, note) => tx.query(INSERT, [note]),
    (tx, text) => tx.query(text),
    () => pool.end(),
  );
}

/** Connects one of the libraries above. */
export async function openDriver(name: string, url: string): Promise<Driver> {
  const open = DRIVERS[name];
  if (open === undefined) throw new Error(`There is no driver ${name}.`);
  return await open(url);
}

/** Kysely hides its connections, so only the app can keep a broken one from ending the process (see the guide). */
function listeningPool(connectionString: string): pg.Pool {
  return poolOf(connectionString).on('connect', (client) => client.on('error', () => undefined));
}

function poolOf(connectionString: string): pg.Pool {
  const pool = new pg.Pool({ connectionString });
  pool.on('error', () => undefined); // the database is dropped while its last connections end
  return pool;
}

const INSERT = 'insert into notes (note) values ($1)';

/** The types of the library must fit without a cast, as they must for a user. */
function driverOf<Db>(
  db: Db & Transactional<Db>,
  insert: (tx: TransactionClient<Db>, note: string) => PromiseLike<unknown>,
  execute: (tx: TransactionClient<Db>, text: string) => PromiseLike<unknown>,
  close: () => Promise<void>,
): Driver {
  const writable = (tx: TransactionClient<Db>): Writable => ({
    write: async (note) => {
      await insert(tx, note);
    },
    execute: async (text) => {
      await execute(tx, text);
    },
  });
  return {
    db,
    begin: (run) => begin(db, (tx) => run({ ...writable(tx as TransactionClient<Db>), tx })),
    save: async <Value>(jobs: Jobs, run: (open: OpenForJobs) => Promise<Value>) =>
      await jobs.transaction<Db, Value>(db, (tx) => run({ ...writable(tx), ...bindTx(jobs, tx) })),
    finish: async (context, run) => {
      await context.finish<Db, unknown>(db, (tx) =>
        run({ ...writable(tx), ...bindTx(context, tx) }),
      );
    },
    step: async (context, run) =>
      await context.transaction<Db, void>('step', db, (tx) =>
        run({ ...writable(tx), ...bindTx(context, tx) }),
      ),
    receive: async (jobs, id, run) =>
      await processOnce<Db, void>(db, { consumer: 'test', sender: 'shop', event: { id } }, (tx) =>
        run({ ...writable(tx), ...bindTx(jobs, tx) }),
      ),
    transact: async (run) =>
      await createOpener<Db>(db)((tx, transaction) => run({ ...writable(tx), transaction })),
    close,
  };
}

/** Passes `tx` with each call for one job or event. */
function bindTx(from: Pick<Jobs, 'enqueue' | 'publish'>, tx: unknown) {
  const bind =
    (call: unknown) =>
    (what: unknown, ...[payload, options]: unknown[]) =>
      (call as (...args: unknown[]) => never)(what, payload, { ...(options as object), tx });
  return { tx: tx as object, enqueue: bind(from.enqueue), publish: bind(from.publish) };
}

async function begin<Value>(db: unknown, run: (tx: object) => Promise<Value>): Promise<Value> {
  if ('selectFrom' in (db as object))
    return await (db as KyselyClient<object>).transaction().execute(run);
  const methods = db as Record<string, (callback: typeof run) => Promise<Value>>;
  const name = ['$transaction', 'transactional', 'transaction', 'begin'].find(
    (one) => methods[one],
  );
  if (name) return await methods[name]!(run);
  const client = await (db as pg.Pool).connect();
  try {
    await client.query('begin');
    const value = await run(client);
    await client.query('commit');
    return value;
  } catch (error) {
    await client.query('rollback');
    throw error;
  } finally {
    client.release();
  }
}

function overPostgresJs(sql: postgres.Sql): Driver {
  return driverOf(
    sql,
    (tx, note) => tx`insert into notes (note) values (${note})`,
    (tx, text) => tx.unsafe(text),
    () => sql.end({ timeout: 0.1 }),
  );
}

async function overKysely(connectionString: string, plugins: KyselyPlugin[]): Promise<Driver> {
  const { Kysely, PostgresDialect, sql: kyselyTag } = await import('kysely');
  const dialect = new PostgresDialect({ pool: listeningPool(connectionString) });
  const db = new Kysely<object>({ dialect, plugins });
  return driverOf(
    db,
    (tx, note) => kyselyTag`insert into notes (note) values (${note})`.execute(tx),
    (tx, text) => kyselyTag.raw(text).execute(tx),
    () => db.destroy(),
  );
}

function drizzleInsert(note: string): ReturnType<typeof drizzleTag> {
  return drizzleTag`insert into notes (note) values (${note})`;
}

/** Neon's driver has one proxy setting for the whole process, so use one proxy at a time. */
export async function neonPool(
  url: string,
): Promise<{ pool: NeonPool; close: () => Promise<void> }> {
  const { hostname, port } = new URL(url);
  const proxy = await startWebSocketProxy({ host: hostname, port: Number(port) });
  neonConfig.wsProxy = () => proxy.address;
  neonConfig.useSecureWebSocket = false;
  neonConfig.pipelineConnect = false; // it would assume a password in clear text
  neonConfig.pipelineTLS = false;
  const pool = new NeonPool({ connectionString: url });
  return {
    pool,
    close: async () => {
      await pool.end();
      await proxy.close();
    },
  };
}

const SERIALIZABLE: Record<string, unknown> = {
  postgres: 'isolation level serializable',
  Prisma: { isolationLevel: 'Serializable' },
  TypeORM: 'SERIALIZABLE',
};

/** Returns the options with which a library opens a serializable transaction. */
export function toSerializable(library: string): object {
  return SERIALIZABLE[library.split(' ')[0]!] ?? { isolationLevel: 'serializable' };
}
