/**
 * Checks that a transaction is on the app's database. When there are several apps, each with its own database, it's easy to pass
 * a transaction to the wrong app. The job would then be stored in one database while workers look for it in another. Poolers make
 * URLs unreliable for this check, so we ask both connections to identify their database.
 */
import { checkOpen, readText, sendList, toAdapter, toQuery } from '../database/adapters.ts';
import type { NeonHttp, Transaction } from '../database/adapters.ts';
import { waitAtMost } from '../lib/async.ts';
import { LeaseholdError } from '../lib/errors.ts';
import type { Sql, Timer } from '../lib/ports.ts';

/**
 * Identifies a database by its name and the server's start time. This needs no privileges, and distinguishes a database from its
 * copies.
 */
const IDENTIFY = {
  text: `select pg_catalog.current_database() || ' ' || extract(epoch from pg_catalog.pg_postmaster_start_time())::text as instance`,
  values: [],
};
/**
 * How long to wait when we ask the pool which database it connects to. That query blocks if the app's transaction is holding the
 * pool's last connection. After this time we skip the check. If the answer arrives later, we cache it for the next check.
 */
const WAIT_MS = 1000;

const INSTANCES = new WeakMap<Sql, string | undefined>();

/** Returns checks that throw `invalid_request` if the given connection is to a different database than `sql`. */
export function checkSameDatabase({ sql, timer }: { readonly sql: Sql; readonly timer: Timer }) {
  const compare = async (result: unknown): Promise<void> => {
    const theirs = readText(result);
    const fits = (): boolean => theirs === INSTANCES.get(sql);
    if (fits()) return;
    // Refresh our cached identity before reporting a mismatch, because it changes when the server restarts.
    const asked = await waitAtMost(timer, WAIT_MS, async () => {
      const [row] = await sql.query<{ instance: string }>(IDENTIFY.text, []);
      INSTANCES.set(sql, row?.instance);
    });
    if (asked.kind !== 'value' || fits()) return;
    throw new LeaseholdError(
      'invalid_request',
      'This transaction is in a different database from the "database" of this leasehold(). Nothing was added. Use the leasehold() for the transaction\'s database.',
    );
  };
  return {
    inTransaction: async (tx: object) => await compare(await toAdapter(tx).run(IDENTIFY)),
    /** Runs at the end of the transaction, because a query at the start would prevent the app from setting the isolation level. */
    beforeCommit: async (adapter: Transaction) => {
      await checkOpen(adapter);
      await compare(await adapter.run(IDENTIFY));
    },
    overHttp: async (db: NeonHttp) =>
      await compare((await sendList(db, [toQuery(db, IDENTIFY)]))[0]),
  };
}
