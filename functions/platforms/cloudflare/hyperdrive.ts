import pg from 'pg';

import { createClientSql, FIRST_TRY_TIMEOUT_MS } from '../../../shared/database/driver.ts';
import type { SqlClient } from '../../../shared/database/driver.ts';
import { createRedactor, toDatabaseAddress } from '../../../shared/database/errors.ts';
import { toPgUrl } from '../../../shared/database/pg-url.ts';
import type { Sql } from '../../../shared/lib/ports.ts';
import { webClock, webRandom, webTimer } from '../../../shared/lib/web-ports.ts';
import { createJsonLogger } from '../../app/logger.ts';

/**
 * A CTE that makes a statement bypass Hyperdrive's cache. Hyperdrive caches `select` results for a minute, and can't tell that our
 * SQL functions write. But it never caches a statement that calls a volatile Postgres function, such as `random()`. Postgres
 * doesn't evaluate this CTE, because nothing references it.
 */
const UNCACHED = 'uncached as (select random())';
const LEADING_WITH = /^\s*with(?:\s+recursive)?\s/i;

/**
 * Connects to any Postgres database through Hyperdrive. Use the result in the `database` option. Your Worker needs the
 * `nodejs_compat` compatibility flag.
 *
 * @param binding the Worker's Hyperdrive binding, such as `env.HYPERDRIVE`
 * @returns a database that connects once for each statement. So this call doesn't notice a database that can't be reached. Calls
 *   such as `enqueue` do, and reject with the `LeaseholdError` `database_unavailable`
 * @throws {TypeError} if the binding is undefined, because the Worker's configuration lacks it
 * @example const sql = hyperdrive(env.HYPERDRIVE);
 */
export function hyperdrive({ connectionString }: { readonly connectionString: string }): Sql {
  const source = {
    connect: () => connect(connectionString),
    // Cancelling is a no-op, because Hyperdrive terminates any statement after at most a minute.
    cancel: () => Promise.resolve(),
    redact: createRedactor(connectionString),
  };
  const log = createJsonLogger();
  const ports = { clock: webClock, timer: webTimer, random: webRandom, log };
  const sql = createClientSql(source, ports);
  return {
    address: toDatabaseAddress(connectionString),
    query: (text, values, options) => sql.query(bypassCache(text), values, options),
  };
}

/**
 * Adds the `UNCACHED` CTE to a statement. If the statement already has a `with` clause, the CTE goes into that clause, because
 * SQL allows only one.
 */
function bypassCache(text: string): string {
  return LEADING_WITH.test(text)
    ? text.replace(LEADING_WITH, `$&${UNCACHED}, `)
    : `with ${UNCACHED} ${text}`;
}

/**
 * Opens a connection for a single statement, because a Worker can't use a connection that another request opened. This is cheap,
 * since it only connects to the nearby Hyperdrive proxy, which pools the Postgres connections.
 */
async function connect(connectionString: string): Promise<SqlClient> {
  const client = new pg.Client({
    connectionString: toPgUrl(connectionString),
    connectionTimeoutMillis: FIRST_TRY_TIMEOUT_MS,
  });
  // Ignore connection errors, which can still be emitted after the statement has finished.
  client.on('error', () => undefined);
  await client.connect();
  return Object.assign(client, { release: () => void client.end().catch(() => undefined) });
}
