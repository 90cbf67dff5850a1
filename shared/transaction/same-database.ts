/**
 * With one app per database, it is easy to pass a transaction of one to the app of another. The job would be stored in the first,
 * and the second would be woken for it. So both connections say where they are. URLs can't tell, because of poolers.
 */
import { checkOpen, readText, sendList, toAdapter, toQuery } from '../database/adapters.ts';
import type { NeonHttp, Transaction } from '../database/adapters.ts';
import { waitAtMost } from '../lib/async.ts';
import { LeaseholdError } from '../lib/errors.ts';
import type { Sql, Timer } from '../lib/ports.ts';

/** It needs no rights, and differs between a database and its copies. */
const IDENTIFY = {
  text: `select pg_catalog.current_database() || ' ' || extract(epoch from pg_catalog.pg_postmaster_start_time())::text as instance`,
  values: [],
};
/** The transaction may hold the pool's last connection. The response then comes after the commit, and serves the next check. */
const WAIT_MS = 1000;

const INSTANCES = new WeakMap<Sql, string | undefined>();

/** Each method throws `invalid_request` if its connection leads to another database than `sql`. */
export function checkSameDatabase({ sql, timer }: { readonly sql: Sql; readonly timer: Timer }) {
  const compare = async (result: unknown): Promise<void> => {
    const theirs = readText(result);
    const fits = (): boolean => theirs === INSTANCES.get(sql);
    if (fits()) return;
    // Ask again before an error, because the value changes when the server restarts.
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
    /** Not at the start, where the app may want to set the isolation level. */
    beforeCommit: async (adapter: Transaction) => {
      await checkOpen(adapter);
      await compare(await adapter.run(IDENTIFY));
    },
    overHttp: async (db: NeonHttp) =>
      await compare((await sendList(db, [toQuery(db, IDENTIFY)]))[0]),
  };
}
