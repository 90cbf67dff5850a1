import pg from 'pg';

import { createClientSql, FIRST_TRY_TIMEOUT_MS } from '../../../shared/database/driver.ts';
import type { SqlClient } from '../../../shared/database/driver.ts';
import { createRedactor, toDatabaseAddress } from '../../../shared/database/errors.ts';
import type { Sql } from '../../../shared/lib/ports.ts';
import { webClock, webRandom, webTimer } from '../../../shared/lib/web-ports.ts';
import { createJsonLogger } from '../../app/logger.ts';

/**
 * Hyperdrive keeps the rows of each `select` for a minute, and does not see that our SQL functions write. It never keeps a
 * statement that calls a volatile function of Postgres. Postgres itself skips this part, because nothing uses it.
 */
const UNCACHED = 'with uncached as (select random()) ';

/**
 * Connects to any Postgres through Hyperdrive, for the `database` option. The Worker needs the compatibility flag `nodejs_compat`.
 *
 * @param binding the binding of the Worker, such as `env.HYPERDRIVE`
 * @example const sql = hyperdrive(env.HYPERDRIVE);
 */
export function hyperdrive({ connectionString }: { readonly connectionString: string }): Sql {
  const source = {
    connect: () => connect(connectionString),
    // Hyperdrive ends the statement itself, after a minute at the latest.
    cancel: () => Promise.resolve(),
    redact: createRedactor(connectionString),
  };
  const log = createJsonLogger();
  const ports = { clock: webClock, timer: webTimer, random: webRandom, log };
  const sql = createClientSql(source, ports);
  return {
    address: toDatabaseAddress(connectionString),
    query: (text, values, options) => sql.query(`${UNCACHED}${text}`, values, options),
  };
}

/**
 * Opens a connection for one statement, because a Worker cannot use a connection that another request has opened. It leads only
 * to Hyperdrive nearby, which keeps the connections to Postgres open.
 */
async function connect(connectionString: string): Promise<SqlClient> {
  const client = new pg.Client({ connectionString, connectionTimeoutMillis: FIRST_TRY_TIMEOUT_MS });
  // A connection can still break after its statement.
  client.on('error', () => undefined);
  await client.connect();
  return Object.assign(client, { release: () => void client.end().catch(() => undefined) });
}
