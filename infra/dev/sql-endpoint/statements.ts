/** Runs a request's statements, and serializes the results in the same JSON format as Neon's proxy. */
import pg from 'pg';

import { cancelStatement } from '../../../shared/database/cancel.ts';
import { waitAtMost } from '../../../shared/lib/async.ts';
import { webTimer } from '../../../shared/lib/web-ports.ts';
import { EndpointError, statementError } from './errors.ts';
import type { Payload, Statement } from './request.ts';

/**
 * The maximum size of a response's rows as JSON. Larger results fail with status 507. Neon's cloud
 * allows 64 MB, but we hold our reads to the default of its proxy.
 */
const MAX_RESPONSE_BYTES = 10 * 1024 * 1024;
/** How long to wait for a cancelled statement to stop before closing its connection. */
const CANCEL_GRACE_MS = 1_000;

interface Run {
  /** The `begin` statement to use if the request is a batch. */
  readonly begin: string;
  readonly client: pg.PoolClient;
  /** Aborts when the HTTP client disconnects. */
  readonly gone: AbortSignal;
}

interface RunContext extends Run {
  /** The remaining byte budget for the response's rows. All statements in a batch share this budget. */
  bytesLeft: number;
}

/** Thrown when the client disconnects. No response is sent, and the database connection is discarded. */
export class ClientGoneError extends Error {}

/**
 * Runs a request's statements and returns the response body. By the time the promise settles, the session has been reset and
 * returned to the pool. Neon's proxy resets sessions later, but resetting immediately ensures that no state outlives a request.
 */
export async function runPayload(payload: Payload, run: Run): Promise<string> {
  const context: RunContext = { ...run, bytesLeft: MAX_RESPONSE_BYTES };
  let reusable = true;
  try {
    return await ('queries' in payload
      ? runBatch(payload.queries, context)
      : runStatement(payload, context));
  } catch (error) {
    // Don't reuse the connection after sending a cancel request, which could arrive late and cancel the next statement.
    reusable = !(error instanceof ClientGoneError);
    throw error;
  } finally {
    if (reusable) await run.client.query(RESET_SESSION).catch(() => (reusable = false));
    run.client.release(!reusable);
  }
}

/**
 * Runs a batch in one transaction. Rolls back on the first error, or if the client disconnects before the commit. If the client
 * disconnects during the commit, the transaction may still commit.
 */
async function runBatch(statements: readonly Statement[], context: RunContext): Promise<string> {
  const { client } = context;
  const results: string[] = [];
  await command(client, context.begin);
  try {
    for (const statement of statements) results.push(await runStatement(statement, context));
    if (context.gone.aborted) throw new ClientGoneError();
  } catch (error) {
    // If the client disconnected, skip the explicit rollback, because closing the connection rolls back anyway.
    if (!(error instanceof ClientGoneError)) await client.query('rollback').catch(() => undefined);
    throw error;
  }
  await command(client, 'commit');
  return `{"results":[${results.join(',')}]}`;
}

async function command(client: pg.PoolClient, text: string): Promise<void> {
  try {
    await client.query(text);
  } catch (error) {
    throw statementError(error);
  }
}

/**
 * Runs one statement and returns its result as JSON. Uses the extended query protocol with untyped text parameters, so Postgres
 * rejects a query that contains multiple statements (42601).
 *
 * If the result is too large, the request fails with status 507. As on Neon, a statement outside a batch has already committed by
 * then.
 */
async function runStatement(statement: Statement, context: RunContext): Promise<string> {
  const { client, gone } = context;
  if (gone.aborted) throw new ClientGoneError();
  const rows: string[] = [];
  const query = new pg.Query<(string | null)[]>({
    text: statement.query,
    values: statement.params ?? [],
    rowMode: 'array',
    queryMode: 'extended',
    types: AS_TEXT,
  } as pg.QueryConfig);
  query.on('row', (cells) => {
    if (context.bytesLeft < 0) return;
    const row = JSON.stringify(cells);
    context.bytesLeft -= Buffer.byteLength(row) + 1;
    rows.push(row);
  });
  const done = new Promise<pg.ResultBuilder>((resolve, reject) => {
    query.on('end', resolve);
    query.on('error', reject);
  });
  client.query(query);
  const result = await untilDoneOrGone(done, context);
  if (context.bytesLeft < 0) {
    throw new EndpointError(507, `response is too large (max is ${MAX_RESPONSE_BYTES} bytes)`);
  }
  const { fields, rowCount } = result;
  const head = JSON.stringify({
    rowAsArray: true,
    fields,
    command: result.command ?? '',
    rowCount,
  });
  return `${head.slice(0, -1)},"rows":[${rows.join(',')}]}`;
}

const AS_TEXT: pg.CustomTypesConfig = { getTypeParser: () => (text: unknown) => text };

/** Waits for the statement's result. If the client disconnects first, cancels the statement and waits briefly for it to stop. */
async function untilDoneOrGone<Result>(
  done: Promise<Result>,
  { client, gone }: Run,
): Promise<Result> {
  const result = await new Promise<Result | undefined>((resolve, reject) => {
    const leave = (): void => resolve(undefined);
    gone.addEventListener('abort', leave);
    void done
      .then(resolve, (error: unknown) => reject(statementError(error)))
      .finally(() => gone.removeEventListener('abort', leave));
  });
  if (result !== undefined) return result;
  await cancelStatement(client);
  await waitAtMost(webTimer, CANCEL_GRACE_MS, () => done);
  throw new ClientGoneError();
}

/**
 * SQL that resets a session. It clears transactions, cursors, settings, the role, listeners, session locks, temporary tables and
 * sequence state. Neon's proxy does the same, except that it doesn't reset the role.
 *
 * We send the statements as one simple query, so that a transaction pooler runs them all on the same server connection. That may
 * not be the connection that served the request. We accept this, because session state is unreliable behind such a pooler anyway.
 *
 * We avoid `discard all`, because it can't run in a multi-statement query and would drop the pooler's prepared statements.
 */
export const RESET_SESSION = [
  // Start with `begin`, because a rollback outside a transaction would log a server warning on every request.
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
