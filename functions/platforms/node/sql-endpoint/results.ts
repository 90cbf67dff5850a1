/**
 * Runs a request's statements, and serializes their results as Neon's proxy does. This folder has
 * the protocol of Neon's HTTP driver. `leasehold dev` serves it from Postgres
 * (infra/dev/sql-endpoint/), and `createTestQueue` from PGlite (functions/testing/neon.ts).
 */
import { EndpointError } from './errors.ts';
import type { Payload, Statement } from './request.ts';

/**
 * The maximum size of a response's rows as JSON. Larger results fail with status 507. Neon's cloud
 * allows 64 MB, but we hold our reads to the default of its proxy.
 */
const MAX_RESPONSE_BYTES = 10 * 1024 * 1024;

/** Runs one statement with untyped text parameters, and passes each row to `onRow` as raw text. */
export type RunStatement = (
  statement: Statement,
  onRow: (cells: unknown) => void,
) => Promise<{
  readonly fields: readonly object[];
  readonly command?: string | null;
  readonly rowCount?: number | null;
}>;

/** A connection to the database. Both methods throw an `EndpointError` if Postgres does. */
export interface Session {
  readonly run: RunStatement;
  /** Commits if `body` resolves, and rolls back otherwise. */
  readonly transaction: (body: (run: RunStatement) => Promise<void>) => Promise<unknown>;
}

/**
 * Returns the response body. A batch runs in one transaction. If the result is too large, the
 * request fails with status 507. As on Neon, a statement outside a batch has committed by then.
 */
export async function runStatements(payload: Payload, session: Session): Promise<string> {
  let bytesLeft = MAX_RESPONSE_BYTES;
  const toResult = async (run: RunStatement, statement: Statement): Promise<string> => {
    const rows: string[] = [];
    const {
      fields,
      command,
      rowCount = null,
    } = await run(statement, (cells) => {
      if (bytesLeft < 0) return;
      const row = JSON.stringify(cells);
      bytesLeft -= Buffer.byteLength(row) + 1;
      rows.push(row);
    });
    if (bytesLeft < 0)
      throw new EndpointError(507, `response is too large (max is ${MAX_RESPONSE_BYTES} bytes)`);
    const head = JSON.stringify({ rowAsArray: true, fields, command: command ?? '', rowCount });
    return `${head.slice(0, -1)},"rows":[${rows.join(',')}]}`;
  };
  if (!('queries' in payload)) return await toResult(session.run, payload);
  const results: string[] = [];
  await session.transaction(async (run) => {
    for (const statement of payload.queries) results.push(await toResult(run, statement));
  });
  return `{"results":[${results.join(',')}]}`;
}

/**
 * SQL that resets a session. It clears transactions, cursors, settings, the role, listeners,
 * session locks, temporary tables and sequence state. Neon's proxy does the same, except that it
 * doesn't reset the role.
 *
 * We send the statements as one simple query, so that a transaction pooler runs them all on the
 * same server connection. That may not be the connection that served the request. We accept this,
 * because session state is unreliable behind such a pooler anyway.
 *
 * We avoid `discard all`, because it can't run in a multi-statement query and would drop the
 * pooler's prepared statements.
 */
export const RESET_SESSION = [
  // Start with `begin`, because a rollback outside a transaction would log a server warning on
  // every request.
  'begin',
  'rollback',
  'close all',
  'set session authorization default',
  'reset all',
  'unlisten *',
  'select pg_advisory_unlock_all()',
  'discard temp',
  'discard sequences',
].join('; ');
