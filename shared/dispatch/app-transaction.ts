/**
 * `{ tx }`: writes in an open transaction, and starts the work when that commits (docs/internals/jobs.md).
 *
 * If the app opened the transaction, its library doesn't tell us about the commit. We find out in two ways:
 * - The producer asks Postgres how the transaction has ended, on another connection and for about a second. That is the quick way.
 * - Each statement announces the commit (`announce_commit.sql`), and the timer is set before the call returns. So the dispatcher
 *   finds the jobs if the transaction takes longer, or if the producer is dead or frozen by then.
 */
import { errorWithState, readText, selectJson, toAdapter } from '../database/adapters.ts';
import type { Transaction } from '../database/adapters.ts';
import { mergeChanges } from '../jobs/changed.ts';
import type { Changed } from '../jobs/changed.ts';
import type { OwnTransaction } from '../jobs/tx.ts';
import { waitAtMost } from '../lib/async.ts';
import { LeaseholdError } from '../lib/errors.ts';
import type { Sql } from '../lib/ports.ts';
import { forApp, isLookUp } from '../transaction/rights.ts';
import type { Start } from '../transaction/transaction.ts';
import { watchAppStatement } from '../transaction/watch.ts';
import type { DispatchDeps } from './platform.ts';
import { armBeforeClaim } from './wake-ups.ts';

/** The pauses between polls of the transaction's status. They are few, because a Worker may have only 50 subrequests. */
const PAUSES_MS = [5, 10, 20, 30, 50, 75, 100, 150, 250, 400];
/** The app's transaction waits at most this long for anything outside of it. */
const WAIT_MS = 1000;
/** When the deployment behind `wakeUrl` looks for the jobs. For a nearer time, a coarse timer would keep a function running. */
const FORWARDED_WATCHDOG_MS = 40_000;

const STATUS = 'select pg_catalog.pg_xact_status($1::text::xid8) as status';

/** By app and transaction id: what the calls have added so far. So a transaction has one watcher, however many calls it makes. */
const WATCHED = new WeakMap<DispatchDeps['sent'], Map<string, Changed[]>>();

/**
 * Returns the `sql` that writes in the app's transaction, and the `start` to call before its commit.
 *
 * @param freezes the host stops the process with the app's response, so nothing can watch in the background
 * @throws {LeaseholdError} `invalid_request` if `tx` is no open transaction
 */
export async function useAppTransaction(
  deps: DispatchDeps,
  tx: object,
  start: Start,
  freezes: boolean,
  own: OwnTransaction | undefined,
): Promise<{ sql: Sql; start: Start }> {
  const { platform, timer } = deps;
  const { schema } = deps.sql;
  const plain = forApp(own ?? toAdapter(tx), schema);
  const adapter: Transaction = {
    run: (statement) => watchAppStatement(deps, statement.text, plain.run(statement)),
  };
  // This needs a second connection, and `tx` may hold the pool's last one. So limit the wait; it then runs after the commit.
  await waitAtMost(timer, WAIT_MS, async () => await deps.declared?.applyOnCancel?.(deps));
  if (own)
    return {
      sql: { ...createTransactionSql(adapter), schema },
      start: async (changed) => own.afterCommit(start, changed, deps.sent),
    };
  const xid = await selectText(adapter, 'select pg_catalog.pg_current_xact_id()::text as value');
  return {
    sql: { ...createTransactionSql(adapter, xid), schema },
    start: async (changed) => {
      if (platform.isProducerOnly && !platform.forward) await start(changed);
      else if (freezes) await start({ dispatch: true, watchdog: changed.watchdog });
      else await startAfterCommit(deps, xid, changed, start);
    },
  };
}

/**
 * A statement runs only in the transaction `xid`. On a pool, or after the commit, each statement has another id, so nothing is
 * written.
 *
 * @param xid undefined for a transaction of ours, whose adapter has such a check
 */
function createTransactionSql(adapter: Transaction, xid?: string): Sql {
  return {
    query: async (text, values) => {
      const inner = text.replaceAll(
        /p_(\w+) => \$(\d+)(?=[,)])/g,
        (all, name: string, at: string) => `${all}::${toType(name, values[Number(at) - 1])}`,
      );
      const texts = values.map((value) => (value === null ? null : String(value)));
      let select = selectJson(inner, texts).text;
      if (xid !== undefined) {
        texts.push(xid);
        select += ` where pg_catalog.pg_current_xact_id()::text = $${texts.length}::text`;
        if (!isLookUp(text)) select += ' and (select leasehold.announce_commit())';
      }
      return JSON.parse(await selectText(adapter, select, texts)) as never;
    },
  };
}

/** `callSql` casts only `jsonb`, and Postgres converts text to no other type by itself. Our routines name their parameters alike. */
function toType(parameter: string, value: unknown): string {
  if (typeof value === 'boolean') return 'boolean';
  if (typeof value === 'number') return 'int';
  if (/_id$|^before$/.test(parameter)) return 'uuid';
  if (/_at$|^(?:from|until)$/.test(parameter)) return 'timestamptz';
  return parameter === 'payload' ? 'json' : 'text';
}

async function selectText(adapter: Transaction, text: string, values: (string | null)[] = []) {
  try {
    const value = readText(await adapter.run({ text, values }));
    if (value !== undefined) return value;
  } catch (error) {
    // Other errors stay as they are, because the app or its library may repeat the transaction after them.
    if (!errorWithState(error, '25P02')) throw error;
  }
  throw new LeaseholdError(
    'invalid_request',
    '"tx" is not in a transaction, or the transaction has failed or ended. Nothing was written. Pass the argument of your transaction callback, and await this call inside the callback. With Neon over HTTP, use jobs.transaction.',
  );
}

async function startAfterCommit(
  deps: DispatchDeps,
  xid: string,
  changed: Changed,
  start: Start,
): Promise<void> {
  const watched = WATCHED.get(deps.sent) ?? new Map<string, Changed[]>();
  WATCHED.set(deps.sent, watched);
  const earlier = watched.get(xid);
  if (earlier) return void earlier.push(changed);
  const changes = [changed];
  watched.set(xid, changes);
  const armed = Promise.resolve(changed.watchdog).then(() => armBeforeCommit(deps));
  const starting = armed.then(async () => {
    const status = await watch(deps, xid);
    watched.delete(xid);
    if (status === 'aborted') return;
    if (status !== 'committed') return await start({ dispatch: true });
    await start(mergeChanges(changes));
  });
  deps.platform.waitUntil(starting);
  await armed;
}

/** Ensures a poll even if this process dies. A process with its own worker needs none, because it polls when it restarts. */
async function armBeforeCommit(deps: DispatchDeps): Promise<void> {
  const { platform, clock, timer } = deps;
  if (platform.forward) {
    const time = clock.now() + FORWARDED_WATCHDOG_MS;
    const sending = platform.forward({ queues: [], time, relay: false });
    await waitAtMost(timer, WAIT_MS, () => sending);
  } else if (!platform.worker) {
    // Without a queue, the watchdog has the time of the default lease.
    await armBeforeClaim(deps, '');
  }
}

/** Returns `committed`, `aborted`, or nothing if that is not known in time. Never rejects. */
async function watch({ sql, timer }: DispatchDeps, xid: string): Promise<string | null> {
  for (const pauseMs of PAUSES_MS) {
    await timer.sleep(pauseMs);
    const asked = await waitAtMost(timer, WAIT_MS, (signal) =>
      sql.query<{ status: string | null }>(STATUS, [xid], { signal }),
    );
    const status = (asked.kind === 'value' && asked.value[0]?.status) || null;
    if (status !== 'in progress') return status;
  }
  return null;
}
