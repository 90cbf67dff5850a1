/**
 * Makes `tx` reject queries once the transaction's callback has ended or was given up (`abort.ts`). For example, when one branch
 * of a `Promise.all` fails, the transaction rolls back while the other branch keeps sending queries. Those would either autocommit
 * without the transaction's database role, or run inside the next transaction on that connection.
 *
 * Prisma, Knex, Sequelize and MikroORM reject these queries themselves. The other libraries each need a different hook.
 */
import { LeaseholdError } from '../lib/errors.ts';
import { webTimer } from '../lib/web-ports.ts';
import { recognize } from './libraries.ts';

type Method = (...args: unknown[]) => unknown;
type HasEnded = () => boolean;

/** The parts of each library's `tx` that we hook into. */
interface Hooks {
  readonly on?: unknown; // pg
  readonly query?: unknown;
  readonly unsafe?: Method; // postgres
  session?: { client?: Hooks }; // Drizzle
  readonly withPlugin?: Method; // Kysely
  readonly getExecutor?: () => KyselyExecutor; // Kysely
  finished?: string; // Sequelize
  readonly savepoints?: readonly Hooks[]; // Sequelize
  readonly queryRunner?: {
    query: Method;
    transactionDepth: number;
    readonly isTransactionActive: boolean;
  }; // TypeORM
}

interface KyselyExecutor {
  provideConnection: Method;
  withConnectionProvider: Method;
  withPlugin?: Method;
}

/** A query of postgres.js. It is `active` while the server is running it. */
interface PostgresQuery extends PromiseLike<unknown> {
  handler?: Method;
  readonly reject: Method;
  readonly active?: boolean;
  /** Only before version 4, where `cancel` drops the promise. */
  readonly canceller?: ((query: PostgresQuery) => Promise<void>) | null;
  cancel(): Promise<void>;
}

/** The unfinished queries of each guarded postgres.js transaction. That library can only cancel a query through its object. */
export const POSTGRES_QUERIES = /* @__PURE__ */ new WeakMap<object, ReadonlySet<PostgresQuery>>();

/** Drizzle and TypeORM send these statements through `tx` after the callback has ended, so we must let them through. */
const COMMIT_OR_ROLLBACK = /^(?:commit|rollback)\b(?! to)/i;

/**
 * Calls `run` with a guarded version of the transaction that `db` has just opened.
 *
 * @param isAbandoned whether the library or we have given up the transaction while `run` is still running
 */
export async function rejectLateQueries<Value>(
  db: unknown,
  opened: unknown,
  run: (tx: unknown) => Promise<Value>,
  isAbandoned: HasEnded = () => false,
): Promise<Value> {
  const tx = opened as Hooks;
  const { session, queryRunner } = tx;
  let isOver = false;
  const hasEnded = (): boolean => isOver || isAbandoned();
  if (session?.client) {
    // On a single connection, `db` shares this session. Patch a copy then, or we would also reject the app's later queries on `db`.
    const own = session === (db as Hooks).session ? (Object.create(session) as object) : session;
    tx.session = Object.assign(own, {
      client: guard(session.client, hasEnded, COMMIT_OR_ROLLBACK),
    });
  }
  try {
    return await run(guard(tx, hasEnded));
  } catch (error) {
    // TypeORM rejects queries after the rollback, but not while the rollback is in flight. Leave a query runner alone if `db`
    // shares it, because the patch would also reject the app's later queries.
    if (queryRunner && !(db as Hooks).queryRunner) {
      // If a nested transaction is still open, TypeORM would only roll back to its savepoint. It would then return the connection
      // to its pool in the middle of the outer transaction.
      queryRunner.transactionDepth = 1;
      const query = queryRunner.query.bind(queryRunner);
      queryRunner.query = (...args) =>
        queryRunner.isTransactionActive && !COMMIT_OR_ROLLBACK.test(String(args[0]))
          ? Promise.reject(rolledBack())
          : query(...args);
    }
    // Prisma 8 checks that the transaction is open a few microtasks before it queues a query. If the rollback is queued in between,
    // that query commits by itself. In a new turn of the event loop, no query is halfway.
    if (recognize(tx)?.canOvertake) await webTimer.turn?.();
    throw error;
  } finally {
    isOver = true;
    if ('sequelize' in tx) endSavepoints(tx);
    // Kysely queues a transaction's queries, but sends the commit or rollback without waiting for them. So wait here until the
    // queue is empty. Otherwise a queued query would run after the transaction had ended.
    if (tx.getExecutor) await tx.getExecutor().provideConnection(() => Promise.resolve());
  }
}

/** Sequelize rejects the queries of a transaction that has ended, but not those of a transaction that is nested in it. */
function endSavepoints({ savepoints = [] }: Hooks): void {
  for (const nested of savepoints) {
    nested.finished ??= 'rollback';
    endSavepoints(nested);
  }
}

function guard(tx: Hooks, hasEnded: HasEnded, allowed?: RegExp): Hooks {
  if (typeof tx === 'function') return 'unsafe' in tx ? guardPostgres(tx, hasEnded) : tx;
  if (typeof tx.on === 'function' && typeof tx.query === 'function')
    return guardPg(tx, hasEnded, allowed);
  return tx.getExecutor ? guardKysely(tx, tx.getExecutor(), hasEnded) : tx;
}

/**
 * Returns a copy of a Kysely transaction that gets no connection once the transaction has ended. A plugin wouldn't do, because it
 * never sees a query that is precompiled or uses `withoutPlugins`.
 */
function guardKysely(tx: Hooks, executor: KyselyExecutor, hasEnded: HasEnded): Hooks {
  const provideConnection: Method = (...args) =>
    hasEnded() ? Promise.reject(rolledBack()) : executor.provideConnection(...args);
  // Only `withPlugin` builds a transaction around another executor. This executor belongs to this transaction alone.
  executor.withPlugin = () => executor.withConnectionProvider({ provideConnection });
  try {
    return tx.withPlugin?.() as Hooks;
  } finally {
    delete executor.withPlugin;
  }
}

/**
 * Wraps a `pg` client so that its queries fail once the transaction has ended. The error is delivered the way `pg` would deliver
 * it: to a cursor or stream, to a callback, or as a rejected promise.
 */
function guardPg(client: object, hasEnded: HasEnded, allowed?: RegExp): object {
  const query: Method = (...args) => {
    const config = Object(args[0]) as { text?: string; callback?: Method; handleError?: Method };
    if (!hasEnded() || allowed?.test(config.text ?? String(args[0])))
      return (client as { query: Method }).query(...args);
    const callback =
      args.find((arg): arg is Method => typeof arg === 'function') ?? config.callback;
    if (config.handleError) {
      if (callback) config.callback ??= callback;
      queueMicrotask(() => config.handleError?.(rolledBack()));
      return config;
    }
    return callback ? queueMicrotask(() => callback(rolledBack())) : Promise.reject(rolledBack());
  };
  return new Proxy(client, {
    get: (_, name): unknown => {
      if (name === 'query') return query;
      const value: unknown = Reflect.get(client, name);
      // Bind methods to the real client, because they can't access private fields through a proxy.
      return typeof value === 'function' && name !== 'constructor' ? value.bind(client) : value;
    },
  });
}

/**
 * Wraps a postgres.js transaction so that it rejects queries after it has ended. postgres.js doesn't send a query until it is
 * awaited, so checking at creation would be too early. We check in the query's `handler`, which does the sending.
 */
function guardPostgres(sql: Method, hasEnded: HasEnded, sent = new Set<PostgresQuery>()): object {
  const apply = (create: Method, _this: unknown, args: unknown[]): unknown => {
    const query = create(...args) as PostgresQuery;
    query.handler &&= new Proxy(query.handler, {
      apply: (send) => {
        if (hasEnded()) return query.reject(rolledBack());
        const forget = () => sent.delete(query);
        sent.add(query);
        query.then(forget, forget);
        return send(query);
      },
    });
    return query;
  };
  const savepoint = (begin: Method, _this: unknown, args: unknown[]) =>
    new Promise((resolve, reject) => {
      if (hasEnded()) throw rolledBack();
      const wrap = (run: Method) => async (inner: Method) => {
        try {
          const value = run(guardPostgres(inner, hasEnded, sent));
          return await (Array.isArray(value) ? Promise.all(value) : value);
        } finally {
          // The transaction may have ended while this savepoint's callback was running. If the callback then threw, postgres.js
          // would send `rollback to` outside the transaction. So make the callback hang forever, and reject the caller's promise
          // directly.
          if (hasEnded()) await new Promise(() => reject(rolledBack()));
        }
      };
      const wrapped = args.map((arg) => (typeof arg === 'function' ? wrap(arg as Method) : arg));
      (begin(...wrapped) as Promise<unknown>).then(resolve, reject);
    });
  const guarded = new Proxy(sql, {
    apply,
    get: (_, name): unknown => {
      const value = Reflect.get(sql, name) as Method;
      if (name === 'savepoint') return new Proxy(value, { apply: savepoint });
      return name === 'unsafe' || name === 'file' ? new Proxy(value, { apply }) : value;
    },
  });
  POSTGRES_QUERIES.set(guarded, sent);
  return guarded;
}

export function rolledBack(): LeaseholdError {
  return new LeaseholdError(
    'database_error',
    'The transaction was rolled back or ended early. Inside its callback, do not catch database errors, commit, or exceed its timeout.',
  );
}
