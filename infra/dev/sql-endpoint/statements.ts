/** Runs a request's statements on a connection to Postgres. */
import pg from 'pg';

import { cancelStatement } from '../../../shared/database/cancel.ts';
import { waitAtMost } from '../../../shared/lib/async.ts';
import { webTimer } from '../../../shared/lib/web-ports.ts';
import { statementError } from '../../../functions/platforms/node/sql-endpoint/errors.ts';
import type { Payload, Statement } from '../../../functions/platforms/node/sql-endpoint/request.ts';
import {
  RESET_SESSION,
  runStatements,
} from '../../../functions/platforms/node/sql-endpoint/results.ts';
import type { RunStatement } from '../../../functions/platforms/node/sql-endpoint/results.ts';

/** How long to wait for a cancelled statement to stop before closing its connection. */
const CANCEL_GRACE_MS = 1_000;

interface Run {
  /** The `begin` statement to use if the request is a batch. */
  readonly begin: string;
  readonly client: pg.PoolClient;
  /** Aborts when the HTTP client disconnects. */
  readonly gone: AbortSignal;
}

/** Thrown when the client disconnects. No response is sent, and the database connection is discarded. */
export class ClientGoneError extends Error {}

/**
 * Runs a request's statements and returns the response body. By the time the promise settles, the session has been reset and
 * returned to the pool. Neon's proxy resets sessions later, but resetting immediately ensures that no state outlives a request.
 */
export async function runPayload(payload: Payload, run: Run): Promise<string> {
  const runOne: RunStatement = (statement, onRow) => runStatement(statement, onRow, run);
  let reusable = true;
  try {
    return await runStatements(payload, {
      run: runOne,
      transaction: (body) => runBatch(() => body(runOne), run),
    });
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
async function runBatch(body: () => Promise<void>, context: Run): Promise<void> {
  const { client } = context;
  await command(client, context.begin);
  try {
    await body();
    if (context.gone.aborted) throw new ClientGoneError();
  } catch (error) {
    // If the client disconnected, skip the explicit rollback, because closing the connection rolls back anyway.
    if (!(error instanceof ClientGoneError)) await client.query('rollback').catch(() => undefined);
    throw error;
  }
  await command(client, 'commit');
}

async function command(client: pg.PoolClient, text: string): Promise<void> {
  try {
    await client.query(text);
  } catch (error) {
    throw statementError(error);
  }
}

/**
 * Uses the extended query protocol with untyped text parameters, so Postgres rejects a query that
 * contains multiple statements (42601).
 */
async function runStatement(
  statement: Statement,
  onRow: (cells: unknown) => void,
  context: Run,
): Promise<pg.ResultBuilder> {
  const { client, gone } = context;
  if (gone.aborted) throw new ClientGoneError();
  const query = new pg.Query<(string | null)[]>({
    text: statement.query,
    values: statement.params ?? [],
    rowMode: 'array',
    queryMode: 'extended',
    types: AS_TEXT,
  } as pg.QueryConfig);
  query.on('row', (cells) => onRow(cells));
  const done = new Promise<pg.ResultBuilder>((resolve, reject) => {
    query.on('end', resolve);
    query.on('error', reject);
  });
  client.query(query);
  return await untilDoneOrGone(done, context);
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
