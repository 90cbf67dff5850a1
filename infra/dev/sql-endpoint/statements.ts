/** Runs the statements of a request, and writes their rows as JSON in the same way as Neon's proxy. */
import pg from 'pg';

import { cancelStatement } from '../../../functions/platforms/node/pg.ts';
import { waitAtMost } from '../../../shared/lib/async.ts';
import { webTimer } from '../../../shared/lib/web-ports.ts';
import { EndpointError, statementError } from './errors.ts';
import type { Payload, Statement } from './request.ts';

/** Size of the rows in a response, as JSON text. Above it, as with Neon's proxy, the response is 507. */
const MAX_RESPONSE_BYTES = 10 * 1024 * 1024;
/** How long a cancelled statement may take to stop. Then its connection is closed. */
const CANCEL_GRACE_MS = 1_000;

interface Run {
  /** The statement that begins the transaction of a batch. */
  readonly begin: string;
  readonly client: pg.PoolClient;
  /** Aborts when the HTTP client has disconnected. */
  readonly gone: AbortSignal;
}

interface RunContext extends Run {
  /** How many more bytes of rows the response can have. The statements of a batch share them. */
  bytesLeft: number;
}

/** Thrown when the client has disconnected. No response is sent, and the session is not used again. */
export class ClientGoneError extends Error {}

/**
 * Runs the statements of a request and returns the response body. When the promise settles, the session is reset and back in
 * its pool. The proxy resets it later. Doing it at once makes sure that no session state ever survives.
 */
export async function runPayload(payload: Payload, run: Run): Promise<string> {
  const context: RunContext = { ...run, bytesLeft: MAX_RESPONSE_BYTES };
  let reusable = true;
  try {
    return await ('queries' in payload
      ? runBatch(payload.queries, context)
      : runStatement(payload, context));
  } catch (error) {
    // Don't reuse the connection after a cancel request, because that may arrive late and cancel the next statement.
    reusable = !(error instanceof ClientGoneError);
    throw error;
  } finally {
    if (reusable) await run.client.query(RESET_SESSION).catch(() => (reusable = false));
    run.client.release(!reusable);
  }
}

/**
 * Runs a batch in one transaction. It rolls back at the first error, or if the client leaves before the commit. If the client
 * leaves during the commit, everything may still be committed.
 */
async function runBatch(statements: readonly Statement[], context: RunContext): Promise<string> {
  const { client } = context;
  const results: string[] = [];
  await command(client, context.begin);
  try {
    for (const statement of statements) results.push(await runStatement(statement, context));
    if (context.gone.aborted) throw new ClientGoneError();
  } catch (error) {
    // If the client has left, we close the connection, which rolls back the transaction.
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
 * Runs one statement and returns its result as JSON text. It uses the extended protocol, with text parameters without types.
 * Postgres rejects a text with two statements (42601).
 *
 * If the rows are too large, the response is 507. By then a single statement has already committed, as with Neon.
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

/** Waits for the statement. If the client disconnects first, cancels it and gives it a short time to stop. */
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
 * Resets a session, so that no transaction, cursor, setting, role, listener, session lock, temporary table or sequence state
 * survives. Neon's proxy does the same, apart from the role.
 *
 * It is one simple query, so that a transaction pooler sends all of it to the same server connection. That may be another one
 * than the request used, but session state is never reliable behind such a pooler. `discard all` cannot run in such a query,
 * and would drop the pooler's prepared statements.
 */
export const RESET_SESSION = [
  // Begin first, because a rollback without a transaction would write a warning to the server's log for each request.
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
