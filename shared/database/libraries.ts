/**
 * Recognizes the client or transaction of each supported database library, and knows how to run a statement and open a transaction
 * with it. We don't import any of these libraries.
 *
 * Each library is recognized by something that only it has. Common names such as `query`, `execute` and `transaction` prove
 * nothing, because libraries give them different arguments. If we went by those, the next library to use them would be taken for
 * another one, and fail with an obscure error. So whatever `recognize` doesn't know is rejected with a list of the libraries.
 *
 * `adapters.ts` builds our transactions on this. Once a transaction is open, `late-queries.ts` and `abort.ts` reach into it.
 */
import { LeaseholdError } from '../lib/errors.ts';
import type { PoolClients } from './pool.ts';

/** For error messages. docs/reference/versions.md has the versions. */
export const SUPPORTED_LIBRARIES =
  'pg, postgres, Drizzle, Kysely, Prisma, Knex, TypeORM, Sequelize or MikroORM';

/** Runs SQL with `$1`, `$2`, … and resolves to the rows, or to an object with `rows`. */
export type RunSql = (text: string, values: (string | null)[]) => PromiseLike<unknown>;

/** What we can do with a library's client or transaction. A field is missing if this object can't do that. */
export interface Client {
  /** True if the object is an open transaction, rather than a client that can begin one. */
  readonly isOpen?: boolean;
  readonly run?: RunSql | undefined;
  /** Runs a callback in a new transaction. `options` is empty, or holds the app's transaction options. */
  readonly begin?: Begin | undefined;
  /**
   * How to send the check for a transaction that the app left open (`REQUIRE_NEW` in `adapters.ts`): in one query with our other
   * first statements, or separately. By default we don't check, because an ORM or its extensions may run queries between `begin`
   * and our callback, which would make the check fail in a new transaction too.
   */
  readonly newCheck?: 'combined' | 'separate' | undefined;
  /** True if the library's `rollback` can overtake a query that it has just accepted (`late-queries.ts`). */
  readonly canOvertake?: boolean;
  /** Only for Neon over HTTP, where a transaction is a list of queries. */
  readonly list?: ListClient | undefined;
}

type Begin = (run: unknown, options: readonly unknown[]) => Promise<unknown>;

export interface ListClient {
  /** Creates a query for the list, without sending it. */
  readonly toQuery: (text: string, values: (string | null)[]) => unknown;
  readonly send: (list: readonly unknown[], options: unknown) => Promise<unknown>;
}

/** Returns undefined if `db` isn't a client or transaction of a supported library. */
export function recognize(db: unknown): Client | undefined {
  return (
    asPrisma7(db) ??
    asPrisma8(db) ??
    asDrizzle(db) ??
    asKysely(db) ??
    asPostgres(db) ??
    asKnex(db) ??
    asTypeOrm(db) ??
    asSequelize(db) ??
    asMikroOrm(db) ??
    asNeonHttp(db) ??
    asPglite(db) ??
    asPg(db)
  );
}

/** The library methods that we call. Their arguments vary and are left untyped, so the tests run against each real library. */
type Methods<Name extends string, Result = Promise<unknown>> = Record<
  Name,
  (...args: unknown[]) => Result
>;

function asPrisma7(db: unknown): Client | undefined {
  if (!has<Methods<'$queryRawUnsafe'>>(db, '$queryRawUnsafe', '$executeRawUnsafe')) return;
  return {
    isOpen: !hasMethods(db, '$connect'),
    run: (text, values) => db.$queryRawUnsafe(text, ...values),
    begin: callbackFirst(db, '$transaction'),
  };
}

interface Prisma8 extends Methods<'query' | 'execute'> {
  readonly raw: Methods<'sql', Methods<'returnsRow' | 'affectedCount', Methods<'build', unknown>>>;
}

function asPrisma8(db: unknown): Client | undefined {
  if (!has<Prisma8>(db, 'toSql', 'query', 'execute') || !hasMethods(db.raw, 'sql')) return;
  return {
    isOpen: typeof read(db, 'invalidated') === 'boolean',
    run: (text, values) => runInPrisma8(db, text, values),
    canOvertake: true,
    begin: callbackFirst(db, 'transaction'),
  };
}

/**
 * Prisma 8 takes raw SQL only as a template, which can't hold `null`, and must declare the columns of its result. We only ever
 * read the first column, so an outer `select` names it. Postgres still evaluates the other columns if they have side effects.
 */
async function runInPrisma8(db: Prisma8, text: string, values: unknown[]): Promise<unknown> {
  const isSelect = text.startsWith('select');
  const parts = (isSelect ? `select value::text from (${text}) as ours (value)` : text)
    .replaceAll(PARAMETER, (all, at) => (values[Number(at) - 1] === null ? 'null' : all))
    .split(PARAMETER);
  const query = db.raw.sql(
    parts.filter((_, index) => index % 2 === 0),
    ...parts.filter((_, index) => index % 2 === 1).map((at) => values[Number(at) - 1]),
  );
  if (!isSelect) return await db.execute(query.affectedCount().build()).then(() => []);
  const columns = { value: { codecId: 'pg/text@1', nullable: true } };
  return await db.query(query.returnsRow(columns).build());
}

const PARAMETER = /\$(\d+)/g;

/** Drizzle brands its classes. We read the brand of its dialect, because `withReplicas` returns a plain object before 1.0. */
function asDrizzle(db: unknown): Client | undefined {
  const kind = read(db, 'dialect', 'constructor', Symbol.for('drizzle:entityKind'));
  if (kind !== 'PgDialect' || !has<Methods<'execute'>>(db, 'execute')) return;
  // Drizzle only needs to be able to call `getSQL().toQuery()`.
  const run: RunSql = (sql, params) =>
    db.execute({ getSQL: () => ({ toQuery: () => ({ sql, params }) }) });
  // Over Neon HTTP, Drizzle has `batch`, and its `transaction` always throws.
  if (has<Methods<'batch'>>(db, 'batch')) {
    const send: ListClient['send'] = (list, options) => {
      if (options === undefined) return db.batch(list);
      throw new LeaseholdError(
        'invalid_request',
        "Drizzle's batch takes no options. Pass them to neon().",
      );
    };
    return { run, list: { toQuery: run, send } };
  }
  const driver = read(db, '$client');
  return {
    isOpen: hasMethods(db, 'rollback'),
    run,
    begin: callbackFirst(db, 'transaction'),
    // Check only if the driver is a pool. On a single connection, the app's other queries can slip in right after our `begin`.
    // The check would then fail, and our rollback would undo those queries.
    newCheck: isPool(driver) || hasMethods(driver, 'begin') ? 'combined' : undefined,
  };
}

type Kysely = Methods<'withoutPlugins', Methods<'executeQuery'>> &
  Methods<'transaction', Methods<'execute'> & Methods<'setIsolationLevel', Methods<'execute'>>>;

function asKysely(db: unknown): Client | undefined {
  if (!has<Kysely>(db, 'withoutPlugins', 'selectFrom', 'transaction')) return;
  return {
    isOpen: read(db, 'isTransaction') === true,
    // Bypass the plugins, because they can rename result columns. The object is what `CompiledQuery.raw` would return.
    run: (sql, parameters) =>
      db.withoutPlugins().executeQuery({
        sql,
        parameters,
        query: { kind: 'RawNode', sqlFragments: [sql], parameters: [] },
        queryId: { queryId: 'leasehold' },
      }),
    begin: (run, [options]) => {
      const level = getIsolationLevel(options);
      return (level ? db.transaction().setIsolationLevel(level) : db.transaction()).execute(run);
    },
    // Some Kysely dialects don't support multi-statement queries.
    newCheck: 'separate',
  };
}

function asPostgres(db: unknown): Client | undefined {
  if (!has<Methods<'unsafe'>>(db, 'unsafe', 'file')) return;
  return {
    isOpen: hasMethods(db, 'savepoint'),
    run: (text, values) => db.unsafe(text, values),
    begin: callbackLast(db, 'begin'),
    newCheck: 'combined',
  };
}

/** Also recognizes Lucid, which wraps Knex, and calls its `raw` method `knexRawQuery`. */
function asKnex(db: unknown): Client | undefined {
  const raw = hasMethods(db, 'knexRawQuery') ? 'knexRawQuery' : 'raw';
  if (!has<Methods<typeof raw>>(db, raw, raw === 'raw' ? 'batchInsert' : 'knexQuery')) return;
  return {
    isOpen: read(db, 'isTransaction') === true,
    run: (text, values) => db[raw](...withQuestionMarks(text, values)),
    begin: callbackFirst(db, 'transaction'),
  };
}

/** TypeORM brands its entity manager. A data source and a query runner each have one. */
function asTypeOrm(db: unknown): Client | undefined {
  const kind = read(read(db, 'manager') ?? db, '@instanceof');
  if (kind !== Symbol.for('EntityManager') || !has<Methods<'query'>>(db, 'query')) return;
  return {
    isOpen: read(db, 'queryRunner', 'isTransactionActive') === true,
    run: (text, values) => db.query(text, values),
    begin: callbackLast(db, 'transaction'),
  };
}

/** A transaction of Sequelize runs no queries itself. It is passed to the client as an option. */
function asSequelize(db: unknown): Client | undefined {
  if (hasMethods(db, 'getQueryInterface')) return { begin: callbackLast(db, 'transaction') };
  const sequelize = read(db, 'sequelize');
  if (
    !has<Methods<'query'>>(sequelize, 'getQueryInterface', 'query') ||
    !hasMethods(db, 'afterCommit')
  )
    return;
  return {
    isOpen: true,
    run: (text, bind) => sequelize.query(text, { bind, transaction: db, type: 'SELECT' }),
  };
}

type MikroOrm = Methods<'execute'> & Methods<'isInTransaction', boolean>;

function asMikroOrm(db: unknown): Client | undefined {
  if (!has<MikroOrm>(db, 'getUnitOfWork', 'isInTransaction', 'execute')) return;
  return {
    isOpen: db.isInTransaction(),
    run: (text, values) => db.execute(...withQuestionMarks(text, values)),
    begin: callbackFirst(db, 'transactional'),
  };
}

/** The function that `neon()` returns has just these three methods. Postgres.js has `unsafe` too, but neither of the others. */
function asNeonHttp(db: unknown): Client | undefined {
  if (!has<Methods<'query' | 'transaction'>>(db, 'unsafe', 'query', 'transaction')) return;
  const run: RunSql = (text, values) => db.query(text, values);
  return {
    run,
    list: { toQuery: run, send: (list, options) => db.transaction([...list], options) },
  };
}

/** A transaction of PGlite, which apps use in their tests. */
function asPglite(db: unknown): Client | undefined {
  if (!has<Methods<'query'>>(db, 'sql', 'exec', 'rollback', 'query')) return;
  return { isOpen: true, run: (text, values) => db.query(text, values) };
}

/** A client or pool of `pg`, or of Neon over a WebSocket. A pool has no `begin` here, because `adapters.ts` sends that itself. */
function asPg(db: unknown): Client | undefined {
  const isClient = typeof read(db, 'connectionParameters') === 'object';
  if (!(isClient || isPool(db)) || !has<Methods<'query'>>(db, 'query')) return;
  return { run: (text, values) => db.query(text, values) };
}

export interface Pool extends PoolClients {
  connect(): Promise<PoolClient>;
}

export interface PoolClient {
  readonly query: (text: string, values?: unknown[]) => Promise<{ readonly command?: string }>;
  on(event: 'error', listener: () => void): unknown;
  off(event: 'error', listener: () => void): unknown;
  release(destroy: boolean): void;
}

export function isPool(db: unknown): db is Pool {
  const counts = [read(db, 'totalCount'), read(db, 'idleCount')];
  return hasMethods(db, 'connect') && counts.every((count) => typeof count === 'number');
}

function callbackFirst<Name extends string>(db: unknown, method: Name): Begin | undefined {
  return has<Methods<Name>>(db, method) ? (run, options) => db[method](run, ...options) : undefined;
}

function callbackLast<Name extends string>(db: unknown, method: Name): Begin | undefined {
  return has<Methods<Name>>(db, method) ? (run, options) => db[method](...options, run) : undefined;
}

const LEVELS = ['read committed', 'repeatable read', 'serializable'] as const;
export type Isolation = { readonly isolationLevel?: (typeof LEVELS)[number] };

/**
 * Returns the isolation level for libraries that don't take an options object. Only known levels are accepted, because `begin`
 * doesn't support parameters and the level is interpolated into the SQL.
 */
export function getIsolationLevel(options: unknown): string | undefined {
  const { isolationLevel: level, ...others } = (options ?? {}) as Isolation;
  if (Object.keys(others).length === 0 && (level === undefined || LEVELS.includes(level)))
    return level;
  throw new LeaseholdError(
    'invalid_request',
    `With pg and Kysely, the only transaction option is "isolationLevel": ${LEVELS.join(', ')}.`,
  );
}

function withQuestionMarks(text: string, values: unknown[]): [string, unknown[]] {
  const inOrder = [...text.matchAll(PARAMETER)].map(([, at]) => values[Number(at) - 1]);
  return [text.replaceAll(PARAMETER, '?'), inOrder];
}

/** `hasMethods` as a type guard. */
export const has = hasMethods as <Shape>(db: unknown, ...methods: string[]) => db is Shape;

function hasMethods(db: unknown, ...methods: readonly string[]): boolean {
  return methods.every((name) => typeof read(db, name) === 'function');
}

/** Reads a nested property of any value. We never use `in`, because apps wrap their client in a proxy that only forwards reads. */
function read(db: unknown, ...path: readonly PropertyKey[]): unknown {
  return path.reduce((at, name) => (at as Record<PropertyKey, unknown> | undefined)?.[name], db);
}
