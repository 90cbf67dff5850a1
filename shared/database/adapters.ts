/**
 * Runs our statements in a transaction of the app, whichever library the app uses: pg, postgres, Drizzle, Kysely, Prisma, Knex,
 * TypeORM, Sequelize or MikroORM. No library is imported; `detectLibrary` recognises each by its methods.
 *
 * - `createOpener` opens a transaction. Its callback gets the library's own `tx`, and a `Transaction` for our statements.
 * - `toAdapter` gives that `Transaction` for a `tx` that is open already.
 * - Neon over HTTP has no open transactions. It sends a list of queries at once: see `toQuery` and `sendList`.
 * - Libraries differ in how they return rows and errors. `readText` and `errorWithState` read all their forms.
 *
 * `shared/transaction/transaction.ts` builds `jobs.transaction` on this.
 */
import { LeaseholdError } from '../lib/errors.ts';
import type { WaitPorts } from '../lib/ports.ts';
import { hasFields } from '../lib/values.ts';
import { LEFT_OPEN, MAX_DISCARDS } from './call-sql.ts';
import { isInUse, isPoolTimeout, POOL_WAIT_MS, poolExhausted } from './pool.ts';
import type { PoolClients } from './pool.ts';
import { inSchema } from './in-schema.ts';

/**
 * One statement for your connection. Each value is text or null, and the SQL text casts it (`$1::text::jsonb`). Drivers
 * encode other types differently: some would turn JSON text into a JSON string, or a list into a Postgres array.
 */
export interface Statement {
  /** SQL with `$1`, `$2`, …, and without `?`. */
  readonly text: string;
  readonly values: readonly (string | null)[];
}

/** An open transaction of the caller. `createOpener` creates it for the common libraries. */
export interface Transaction {
  /**
   * Runs the statement in the transaction. Resolves to the driver's result: rows, or an object with `rows`.
   *
   * @param statement a `select` to which a `where` can be appended
   */
  run(statement: Statement): PromiseLike<unknown>;
}

/** Makes a write part of an open transaction (docs/guides/transactions.md). */
export interface TxOption {
  /**
   * An open transaction from postgres, Drizzle, Kysely, Prisma, Knex, TypeORM, Sequelize or MikroORM, or a `pg` client after `begin`.
   * For another library, pass a function that runs SQL with `$1`, `$2`, … in the transaction and returns the rows. The write takes
   * effect only if the transaction commits. If you pass undefined or a transaction that isn't open, the call throws and writes nothing.
   * `null` means no transaction. That is the default, except in the callback of `transaction`, `finish` or `processOnce`, where `tx` is
   * required.
   */
  readonly tx?: RunSql | object | null;
}

type RunSql = (text: string, values: (string | null)[]) => PromiseLike<unknown>;

/* oxlint-disable typescript/no-explicit-any -- the types match clients of any schema, and infer the transaction from them */

/** The function that `neon()` returns, or a Drizzle client built on it. */
export type NeonHttp =
  | {
      query(text: string, values: any[]): any;
      transaction(queries: any[], options?: any): Promise<any>;
    }
  | { execute(query: any): any; batch(queries: any): Promise<any> };

/** A client that can only send a whole list of statements: Neon over HTTP, also under Drizzle. */
type OnlyLists =
  | { transaction(queries: any[]): any; query: any }
  | { $client: { transaction(queries: any[]): any; query: any }; batch: any };

/** The argument that the callback of `jobs.transaction(db, …)` gets: the transaction of the caller's own library. */
export type TransactionClient<Db> = LibraryTypes<Db>[0];

/** The options of a transaction, as its library takes them. For `pg` and Kysely: `{ isolationLevel }`. */
export type TransactionOptions<Db> = LibraryTypes<Db>[1];

// prettier-ignore
type LibraryTypes<Db> =
  Db extends { $transaction: (run: (tx: infer Tx) => any, options?: infer Options) => any } ? [Tx, Options] // Prisma
  : Db extends { transactional: (run: any, options?: infer Options) => any } ? [Db, Options] // MikroORM
  : Db extends { manager: infer Tx; transaction: (level: infer Level, run: any) => any } ? [Tx, Level] // TypeORM
  : Db extends { getQueryInterface: any; transaction: (options?: infer Options) => Promise<infer Tx> } ? [Tx, Options] // Sequelize
  : Db extends { transaction: () => { execute: (run: (tx: infer Tx) => any) => any } } ? [Tx, Isolation] // Kysely
  : Db extends { $client: any } | { raw: any } ?
    Db extends { transaction: (run: (tx: infer Tx) => any, options?: infer Options) => any } ? [Tx, Options] : never // Drizzle, Knex
  : Db extends { begin: (options: any, run: (tx: infer Tx) => any) => any } ? [Tx, string] // postgres
  : Db extends { totalCount: number; connect: (done: (error: any, client: infer Client, ...rest: any) => any) => any } ?
    [NonNullable<Client>, Isolation] // pg, and Neon over a WebSocket
  : never;

const LEVELS = ['read committed', 'repeatable read', 'serializable'] as const;
type Isolation = { readonly isolationLevel?: (typeof LEVELS)[number] };

/** What a callback gets from postgres, Kysely, Drizzle and Prisma. */
type AlreadyOpen =
  | { savepoint: any }
  | { isTransaction: true }
  | { rollback: () => never }
  | { $queryRawUnsafe: any; $connect?: never };

/** Accepts only clients that can start a transaction. For any other client, the compiler's error says what to do. */
export type Transactional<Db> = Db extends AlreadyOpen
  ? 'This is an open transaction: pass the client itself, or call jobs.enqueue(job, payload, { tx })'
  : Db extends OnlyLists
    ? 'Neon over HTTP does not support interactive transactions: pass a list of queries in place of the callback'
    : [TransactionClient<Db>] extends [never]
      ? 'Pass a pg Pool, or the client of postgres, Drizzle, Kysely, Prisma, Knex, TypeORM, Sequelize or MikroORM'
      : unknown;

/* oxlint-enable typescript/no-explicit-any */

/** Runs a function in a transaction: with the library's own `tx`, and with our adapter for it. */
export type OpenTransaction<Tx> = <Value>(
  run: (tx: Tx, adapter: Transaction) => Promise<Value>,
) => Promise<Value>;

/** The methods of a library that we call. Their arguments differ, and the tests check them against each real library. */
type Methods<Name extends string, Result = Promise<unknown>> = Record<
  Name,
  (...args: unknown[]) => Result
>;
type KyselyBuilder = Methods<'execute'> & Methods<'setIsolationLevel', Methods<'execute'>>;
interface Drizzle extends Methods<'transaction'> {
  readonly $client?: unknown;
}
interface Pool extends PoolClients {
  connect(): Promise<PoolClient>;
}
interface PoolClient {
  readonly query: (text: string, values?: unknown[]) => Promise<{ readonly command?: string }>;
  on(event: 'error', listener: () => void): unknown;
  off(event: 'error', listener: () => void): unknown;
  release(destroy: boolean): void;
}

/** How to open a transaction with a library. */
interface Library {
  readonly open: OpenTransaction<unknown>;
  /** The statements that start our part of the transaction, given the one that marks it. */
  readonly first: (mark: string) => readonly string[];
}

/**
 * Changes nothing, but fails if the transaction has run a query. Then it is not ours: the app has left it open, and `begin` has
 * only warned. Like the mark, it takes no snapshot, so the callback can still choose the isolation level.
 */
const REQUIRE_NEW = 'set transaction not deferrable';
const ACTIVE_TRANSACTION = '25001';
const FAILED_TRANSACTION = '25P02';

const ONLY_MARK: Library['first'] = (mark) => [mark];
const CHECK_AND_MARK: Library['first'] = (mark) => [
  `${REQUIRE_NEW}; ${mark}; show transaction_read_only`,
];

/** The marks of running callbacks. Two copies of this module can share a pool, so all versions must keep this key. */
const MARKS = ((globalThis as Record<symbol, Set<number>>)[Symbol.for('leasehold.v1.marks')] ??=
  new Set());

/**
 * Finds out by its shape which library a database client belongs to, and how to open a transaction with it.
 *
 * A transaction can end while its callback still runs: by a time-out of the library, or by a `rollback` of the callback. So it
 * gets a mark that ends with it, and each statement of the adapter runs only where that mark is set (docs/internals/jobs.md).
 *
 * @param limit with it, a transaction gives up on a full pool as a single statement does. Without it, the library decides
 * @param options see `TransactionOptions`
 * @throws {LeaseholdError} `invalid_request` when it is no such client
 */
export function createOpener<Db>(
  db: Db,
  limit?: PoolLimit,
  options?: unknown,
): OpenTransaction<TransactionClient<Db>> {
  const { open: openAnyTime, first } = detectLibrary(db, options);
  const open = limit === undefined ? openAnyTime : limitWait(openAnyTime, db, limit);
  return async (run) => {
    for (let discards = 0; discards < MAX_DISCARDS; discards += 1) {
      let isUnusable = false;
      try {
        return await open(async (tx, adapter) => {
          // `set` takes no parameters. Small numbers keep its texts few, for pg_stat_statements.
          let mark = 1;
          while (MARKS.has(mark)) mark += 1;
          MARKS.add(mark);
          const sent: PromiseLike<unknown>[] = [];
          try {
            try {
              for (const text of first(`set local leasehold.transaction = ${mark}`)) {
                isUnusable = retireIfReadOnly(tx, await adapter.run({ text, values: [] }));
              }
            } catch (error) {
              isUnusable = [ACTIVE_TRANSACTION, FAILED_TRANSACTION].some((state) =>
                errorWithState(error, state),
              );
              throw error;
            }
            if (isUnusable) throw rolledBack();
            return await run(tx as TransactionClient<Db>, {
              run: (statement) => {
                const running = runMarked(adapter, statement, mark);
                sent.push(running);
                return running;
              },
            });
          } finally {
            // A statement that still waits in the driver must not find its mark in the next transaction.
            void Promise.allSettled(sent).then(() => MARKS.delete(mark));
          }
        });
      } catch (error) {
        // The library has rolled the app's transaction back, and the callback has not run.
        if (!isUnusable) throw error;
      }
    }
    throw new LeaseholdError(
      'database_error',
      `${LEFT_OPEN} Do not run queries between begin and the callback.`,
    );
  };
}

/**
 * After a failover, old connections still lead to the server that has become read-only. This makes a pool of `pg` close such a
 * connection at its release, as after `maxUses`, and returns true. A new one stays, because the next would be no better.
 */
function retireIfReadOnly(tx: unknown, results: unknown): boolean {
  type Client = { _poolUseCount?: number; session?: { client?: Client } };
  const client = (tx as Client).session?.client ?? (tx as Client);
  const shown = (results as { rows?: Record<string, unknown>[] }[]).at?.(-1)?.rows?.[0];
  if (!client._poolUseCount || shown?.['transaction_read_only'] !== 'on') return false;
  client._poolUseCount = Infinity;
  return true;
}

export type PoolLimit = Pick<WaitPorts, 'timer' | 'log'>;

/** No library can withdraw its request for a connection. So a transaction that opens too late is rolled back, without its callback. */
function limitWait(
  open: OpenTransaction<unknown>,
  db: unknown,
  { timer, log }: PoolLimit,
): OpenTransaction<unknown> {
  // Only a pool of pg shows what it waits for.
  const pool = [db, (db as Drizzle).$client].find(isPool);
  const isFull = (): boolean => pool === undefined || isInUse(pool);
  return (run) =>
    new Promise((resolve, reject) => {
      let hasOpened = false;
      let gaveUp: Error | undefined;
      const cancel = timer.after(POOL_WAIT_MS, () => {
        if (isFull()) reject((gaveUp = poolExhausted(log)));
      });
      open(async (tx, adapter) => {
        cancel();
        hasOpened = true;
        if (gaveUp !== undefined) throw gaveUp;
        return await run(tx, adapter);
      }).then(resolve, (error: Error) => {
        cancel();
        reject(!hasOpened && isPoolTimeout(error) && isFull() ? poolExhausted(log) : error);
      });
    });
}

/**
 * Throws unless the transaction can still commit. Call it last: after an error that the callback has caught, Postgres turns
 * `commit` into a rollback, and most libraries report success.
 */
export async function checkOpen(adapter: Transaction): Promise<void> {
  await adapter.run(BEFORE_COMMIT);
}

const NO_OP: Statement = { text: 'select 1', values: [] };
/** If the network swallows the commit, the transaction would keep its jobs and keys locked until TCP gives up. */
const BEFORE_COMMIT: Statement = {
  text: `select pg_catalog.set_config('idle_in_transaction_session_timeout', '30s', true)`,
  values: [],
};

/** Postgres checks a condition without columns once, before it calls any function of the statement. */
async function runMarked(
  adapter: Transaction,
  statement: Statement,
  mark: number,
): Promise<unknown> {
  const values = [...statement.values, String(mark)];
  const text = `${statement.text} where pg_catalog.current_setting('leasehold.transaction', true) = $${values.length}::text`;
  let result: unknown;
  try {
    result = await adapter.run({ text, values });
  } catch (error) {
    throw errorWithState(error, FAILED_TRANSACTION) ? rolledBack() : error;
  }
  if (resultRows(result).length > 0) return result;
  if (statement === NO_OP) throw rolledBack();
  // Either the mark is gone, or the statement has found nothing.
  await runMarked(adapter, NO_OP, mark);
  return result;
}

function detectLibrary(db: unknown, options: unknown): Library {
  if (isOpen(db)) {
    throw new LeaseholdError(
      'invalid_request',
      'This is an open transaction. Pass the client itself, or call jobs.enqueue(job, payload, { tx }).',
    );
  }
  const given = options === undefined ? [] : [options];
  // By default only the mark, because an ORM and its extensions can run queries of their own before the callback.
  const library = (begin: (run: unknown) => Promise<unknown>, first = ONLY_MARK): Library => ({
    open: (run) => begin((tx: unknown) => run(tx, toAdapter(tx))) as never,
    first,
  });
  if (has<Methods<'$transaction'>>(db, '$transaction'))
    return library((run) => db.$transaction(run, ...given)); // Prisma
  if (has<Methods<'transactional'>>(db, 'transactional'))
    return library((run) => db.transactional(run, ...given)); // MikroORM
  if (has<Methods<'begin'>>(db, 'begin'))
    return library((run) => db.begin(...given, run), CHECK_AND_MARK); // postgres
  if (has<Methods<'transaction', KyselyBuilder>>(db, 'transaction', 'selectFrom')) {
    const level = getIsolationLevel(options);
    return library(
      (run) => (level ? db.transaction().setIsolationLevel(level) : db.transaction()).execute(run),
      // Not every dialect can send two statements at once.
      (mark) => [REQUIRE_NEW, mark],
    );
  }
  if (has<Drizzle>(db, 'transaction')) {
    if (hasMethods(db, 'getRepository') || hasMethods(db, 'getQueryInterface'))
      return library((run) => db.transaction(...given, run)); // TypeORM, Sequelize
    // Knex and Drizzle. Over Neon's HTTP, Drizzle's `transaction` always throws.
    if (hasMethods(db, 'raw') || (hasMethods(db, 'execute') && !hasMethods(db, 'batch')))
      return library(
        (run) => db.transaction(run, ...given),
        // On a single client, other queries of the app can follow our `begin`. A rollback would lose them.
        isPool(db.$client) || hasMethods(db.$client, 'begin') ? CHECK_AND_MARK : ONLY_MARK,
      );
  }
  if (isPool(db)) {
    const level = getIsolationLevel(options);
    const begin = level ? `begin isolation level ${level}` : 'begin';
    return {
      open: (run) => withPool(db, run),
      first: (mark) => [`${begin}; ${CHECK_AND_MARK(mark).join()}`],
    };
  }
  throw new LeaseholdError(
    'invalid_request',
    'A transaction with a callback needs a pg Pool, or the client of postgres, Drizzle, Kysely, Prisma, Knex, TypeORM, Sequelize or MikroORM. With Neon over HTTP, pass a list of queries in place of the callback.',
  );
}

/** For libraries without an object of options. `begin` takes no parameters, so only a known level may get into its text. */
function getIsolationLevel(options: unknown): string | undefined {
  const { isolationLevel: level, ...others } = (options ?? {}) as Isolation;
  if (Object.keys(others).length === 0 && (level === undefined || LEVELS.includes(level)))
    return level;
  throw new LeaseholdError(
    'invalid_request',
    `With pg and Kysely, the only transaction option is "isolationLevel": ${LEVELS.join(', ')}.`,
  );
}

/**
 * Returns how to run our statements on a library's `tx`. It does not check that a transaction is open.
 *
 * @throws {LeaseholdError} `invalid_request` for an unknown library
 */
export function toAdapter(tx: unknown): Transaction {
  const run = toRunSql(tx);
  return { run: ({ text, values }) => run(text, [...values]) };
}

/** The order matters: several libraries have `execute` or `query`, and the `tx` of postgres and Knex is a function too. */
function toRunSql(tx: unknown): RunSql {
  if (has<Methods<'$queryRawUnsafe'>>(tx, '$queryRawUnsafe'))
    return (text, values) => tx.$queryRawUnsafe(text, ...values); // Prisma
  if (has<Methods<'unsafe'>>(tx, 'unsafe', 'file')) return (...args) => tx.unsafe(...args); // postgres
  // Kysely, whose plugins can rename the columns of the result.
  if (has<Methods<'withoutPlugins', Methods<'executeQuery'>>>(tx, 'withoutPlugins'))
    return (text, values) => tx.withoutPlugins().executeQuery(kyselyQuery({ text, values }));
  if (has<Methods<'execute'>>(tx, 'execute')) {
    return hasMethods(tx, 'transactional')
      ? (...args) => tx.execute(...withQuestionMarks(...args)) // MikroORM
      : (text, values) => tx.execute(drizzleQuery({ text, values }));
  }
  // Lucid wraps a transaction of Knex.
  const { sequelize, knexClient: knex = tx } = Object(tx) as Record<string, unknown>;
  if (has<Methods<'raw'>>(knex, 'raw')) return (...args) => knex.raw(...withQuestionMarks(...args));
  if (has<Methods<'query'>>(sequelize, 'query'))
    return (text, bind) => sequelize.query(text, { bind, transaction: tx, type: 'SELECT' });
  if (has<Methods<'query'>>(tx, 'query') && !hasMethods(tx, 'getQueryInterface'))
    return (...args) => tx.query(...args); // pg, TypeORM
  if (typeof tx === 'function') return tx as RunSql;
  throw new LeaseholdError(
    'invalid_request',
    '"tx" is not a transaction from a supported library. Pass one, or a function that runs SQL in it: (text, values) => rows.',
  );
}

function withQuestionMarks(text: string, values: unknown[]): [string, unknown[]] {
  const parameter = /\$(\d+)/g;
  const inOrder = [...text.matchAll(parameter)].map(([, at]) => values[Number(at) - 1]);
  return [text.replaceAll(parameter, '?'), inOrder];
}

/** `hasMethods` as a type guard. */
const has = hasMethods as <Shape>(db: unknown, ...methods: string[]) => db is Shape;

function hasMethods(db: unknown, ...methods: readonly string[]): boolean {
  const isObject = (typeof db === 'object' && db !== null) || typeof db === 'function';
  return isObject && methods.every((name) => typeof Reflect.get(db, name) === 'function');
}

function isPool(db: unknown): db is Pool {
  return has<object>(db, 'connect') && 'totalCount' in db;
}

function isOpen(db: unknown): boolean {
  if (hasMethods(db, '$queryRawUnsafe')) return !hasMethods(db, '$connect'); // Prisma
  if (has<Methods<'isInTransaction', boolean>>(db, 'isInTransaction')) return db.isInTransaction(); // MikroORM
  type Flags = { isTransaction?: boolean; queryRunner?: { isTransactionActive: boolean } };
  const { isTransaction, queryRunner } = Object(db) as Flags;
  if (isTransaction === true || queryRunner?.isTransactionActive) return true; // Kysely, Knex, TypeORM
  return hasMethods(db, 'savepoint') || hasMethods(db, 'rollback');
}

/** `run` must send `begin`, so that it shares a round trip with the mark. */
async function withPool<Value>(
  pool: Pool,
  run: (tx: unknown, adapter: Transaction) => Promise<Value>,
): Promise<Value> {
  const client = await pool.connect();
  // A lost connection also fails the running query. Without a listener, it would end the process.
  const onError = (): void => undefined;
  client.on('error', onError);
  let isBroken = false;
  try {
    let hasEnded = false;
    const tx = createAlias(client, () => hasEnded);
    const value = await run(tx, toAdapter(client)).finally(() => (hasEnded = true));
    const { command } = await client.query('commit');
    // A statement that the callback did not await can fail after our check.
    if (command === 'ROLLBACK') throw rolledBack();
    return value;
  } catch (error) {
    await client.query('rollback').catch(() => (isBroken = true));
    throw error;
  } finally {
    client.off('error', onError);
    client.release(isBroken);
  }
}

/**
 * Gives each transaction its own `tx`, which rejects queries once the callback has ended. A late query, such as the second branch
 * of a failed `Promise.all`, would otherwise commit by itself, or run in the next transaction on this pooled client.
 */
function createAlias(client: PoolClient, hasEnded: () => boolean): object {
  const query: PoolClient['query'] = (...args) =>
    hasEnded() ? Promise.reject(rolledBack()) : client.query(...args);
  return new Proxy(client, {
    get: (_, name): unknown => {
      if (name === 'query') return query;
      const value: unknown = Reflect.get(client, name);
      // Bound, because a method cannot read private fields through a proxy.
      return typeof value === 'function' && name !== 'constructor' ? value.bind(client) : value;
    },
  });
}

function rolledBack(): LeaseholdError {
  return new LeaseholdError(
    'database_error',
    'The transaction was rolled back or ended early. Inside its callback, do not catch database errors, commit, or exceed its timeout.',
  );
}

/** Tells a list of queries from a callback. */
export function isList(work: unknown): work is readonly unknown[] {
  return Array.isArray(work);
}

/** Turns a statement of ours into a query of the caller's library, for `sendList`. */
export function toQuery(sql: NeonHttp, ours: Statement, schema?: string): unknown {
  const statement = { ...ours, text: inSchema(ours.text, schema) };
  return isDrizzleOverHttp(sql)
    ? sql.execute(drizzleQuery(statement))
    : sql.query(statement.text, [...statement.values]);
}

/** Sends the queries as one transaction, and returns their results. */
export async function sendList(
  sql: NeonHttp,
  list: readonly unknown[],
  options?: unknown,
): Promise<unknown[]> {
  if (options !== undefined && isDrizzleOverHttp(sql))
    throw new LeaseholdError(
      'invalid_request',
      "Drizzle's batch takes no options. Pass them to neon().",
    );
  return (await (isDrizzleOverHttp(sql)
    ? sql.batch(list)
    : sql.transaction([...list], options))) as unknown[];
}

/** @throws {LeaseholdError} `invalid_request` if it is no client of Neon over HTTP at all */
function isDrizzleOverHttp(sql: NeonHttp): sql is Extract<NeonHttp, { batch: unknown }> {
  if (hasMethods(sql, 'execute', 'batch')) return true;
  if (hasMethods(sql, 'query', 'transaction')) return false;
  throw new LeaseholdError(
    'invalid_request',
    'A list of queries needs the function that neon() returns, or a Drizzle client that wraps it. With other clients, pass a callback in place of the list.',
  );
}

/** Drizzle asks a query for its text through `getSQL().toQuery()`, so no copy of drizzle-orm is needed. */
function drizzleQuery({ text, values }: Statement): object {
  const query = { toQuery: () => ({ sql: text, params: [...values] }) };
  return { getSQL: () => query };
}

/** The same as `CompiledQuery.raw` of kysely. */
function kyselyQuery({ text, values }: Statement): object {
  return {
    sql: text,
    parameters: [...values],
    query: { kind: 'RawNode', sqlFragments: [text], parameters: [] },
    queryId: { queryId: 'leasehold' },
  };
}

/**
 * Wraps a statement, so that its values and its rows travel as text. Libraries differ in how they encode other types and name
 * columns. Pass the result to `readJson`.
 */
export function selectJson(text: string, values: Statement['values']): Statement {
  const inner = text.replaceAll(/\$\d+/g, '$&::text');
  return {
    text: `select (select coalesce(json_agg(added), '[]')::text from (${inner}) added) as value`,
    values,
  };
}

/** Reads the rows of a statement of `selectJson`. @throws {LeaseholdError} `database_error` */
export function readJson<Row>(result: unknown): Row[] {
  const text = readText(result);
  if (text === undefined) throw unreadable('no rows');
  return JSON.parse(text) as Row[];
}

/**
 * Reads the only column of a result from any driver, or undefined if it has no row. A row is an object or a list of values.
 *
 * @throws {LeaseholdError} `database_error` when it is not the result of such a statement
 */
export function readText(result: unknown): string | undefined {
  const [row] = resultRows(result);
  if (row === undefined) return undefined;
  const value: unknown = (hasFields(row) || Array.isArray(row)) && Object.values(row)[0];
  if (typeof value !== 'string') throw unreadable('a row in an unknown format');
  return value;
}

/** A driver returns a list of rows, or an object with `rows`. */
function resultRows(result: unknown): unknown[] {
  const rows: unknown = hasFields(result) && !Array.isArray(result) ? result['rows'] : result;
  if (!Array.isArray(rows)) throw unreadable('no rows');
  return rows;
}

function unreadable(found: string): LeaseholdError {
  return new LeaseholdError('database_error', `The database driver returned ${found}.`);
}

/** The fields in which libraries store the SQLSTATE, and those in which they store the error of the driver. */
const STATES = ['code', 'originalCode'];
const INNER = ['cause', 'meta', 'driverAdapterError', 'original'];
const MAX_DEPTH = 6;

/** Five capital letters or digits. Every SQLSTATE has a digit, but `EPIPE` has none. */
const ANY_STATE = /^(?=.*\d)[\dA-Z]{5}$/;

/**
 * Finds the error with this SQLSTATE, also when a library has wrapped it in another error. Returns undefined when there is
 * none.
 *
 * @param state default: any. An error without SQLSTATE does not come from Postgres
 * @example errorWithState(error, 'LH006') !== undefined
 */
export function errorWithState(error: unknown, state?: string, depth = 0): object | undefined {
  if (typeof error !== 'object' || error === null || depth > MAX_DEPTH) return undefined;
  const isWanted = (value: unknown): boolean =>
    state === undefined ? typeof value === 'string' && ANY_STATE.test(value) : value === state;
  if (STATES.some((name) => isWanted(Reflect.get(error, name)))) return error;
  for (const name of INNER) {
    const found = errorWithState(Reflect.get(error, name), state, depth + 1);
    if (found !== undefined) return found;
  }
  return undefined;
}
