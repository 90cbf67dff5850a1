/** Answers the requests of Neon's HTTP driver from PGlite, without a server. */
import { neonConfig } from '@neondatabase/serverless';

import { EndpointError, statementError } from '../platforms/node/sql-endpoint/errors.ts';
import { readRequest } from '../platforms/node/sql-endpoint/request.ts';
import { RESET_SESSION, runStatements } from '../platforms/node/sql-endpoint/results.ts';
import type { RunStatement } from '../platforms/node/sql-endpoint/results.ts';

interface Queryable {
  query(text: string, values?: unknown[], options?: object): Promise<{ readonly rows: unknown[] }>;
}

/**
 * The `PGlite` methods that `createTestQueue` needs. `PGlite` comes from `@electric-sql/pglite`.
 */
export interface PGliteDatabase extends Queryable {
  readonly parsers: object;
  readonly serializers: object;
  exec(text: string): Promise<unknown>;
  close(): Promise<unknown>;
  transaction(run: (tx: Queryable) => Promise<void>): Promise<unknown>;
}

/** Stands for the URL that the driver derives from the host. For an IP address, that URL is invalid. */
const ENDPOINT = 'https://pglite.invalid/sql';

/**
 * Builds the statements that bring back the session's settings after a reset. The test may have
 * made some, and PGlite 0.3 sets its `search_path` that way.
 */
const RESTORE_SETTINGS = `select format('select pg_catalog.set_config(%L, %L, false)', name, setting) as text
  from pg_catalog.pg_settings where source = 'session' and not starts_with(name, 'transaction_')`;

/**
 * Sends the queries of every `neon(url)` in this process to PGlite, whatever its URL, so that no
 * test reaches a real database. Returns a function that undoes this.
 *
 * The driver's own `fetchFunction` keeps working if a test replaces `fetch`. We wrap `fetch` too,
 * because the app may have another copy of the driver than ours.
 */
export async function serveNeon(database: PGliteDatabase): Promise<() => void> {
  const { rows } = await database.query(RESTORE_SETTINGS);
  const reset = [RESET_SESSION, ...rows.map((row) => (row as { text: string }).text)].join('; ');
  const { fetch: outerFetch } = globalThis;
  const outerFunction: unknown = neonConfig.fetchFunction;
  let isOpen = true;
  const ours: typeof fetch = (input, init) =>
    isOpen && new Headers(init?.headers).has('neon-connection-string')
      ? respond(database, reset, new Request(ENDPOINT, init))
      : outerFetch(input, init);
  neonConfig.fetchFunction = globalThis.fetch = ours;
  return () => {
    // A mock that has replaced our `fetch` may put it back later.
    isOpen = false;
    neonConfig.fetchFunction = outerFunction;
    if (globalThis.fetch === ours) globalThis.fetch = outerFetch;
  };
}

async function respond(
  database: PGliteDatabase,
  reset: string,
  request: Request,
): Promise<Response> {
  try {
    const body = [new Uint8Array(await request.arrayBuffer())];
    const { begin, payload } = await readRequest(Object.fromEntries(request.headers), body);
    const running = runStatements(payload, {
      run: runOn(database, database),
      transaction: (runAll) =>
        database.transaction(async (tx) => {
          // PGlite has begun already. A second `begin` only sets the transaction's options.
          await tx.query(begin);
          await runAll(runOn(tx, database));
        }),
    });
    await Promise.allSettled([running]);
    await database.exec(reset);
    return new Response(await running);
  } catch (error) {
    const { status, body } = error instanceof EndpointError ? error : statementError(error);
    return Response.json(body, { status });
  }
}

function runOn(on: Queryable, { parsers, serializers }: PGliteDatabase): RunStatement {
  // The driver sends text, and parses text itself.
  const asText = (types: object) =>
    Object.fromEntries(Object.keys(types).map((type) => [type, (text: unknown) => text]));
  const options = { rowMode: 'array', parsers: asText(parsers), serializers: asText(serializers) };
  return async ({ query, params }, onRow) => {
    const { rows, ...rest } = await on.query(query, params ?? [], options);
    for (const row of rows) onRow(row);
    const head = rest as Awaited<ReturnType<RunStatement>> & { readonly affectedRows?: number };
    // Older versions of PGlite report neither the command nor its count.
    return head.command ? head : { ...head, rowCount: head.affectedRows || rows.length };
  };
}
