import type { Sql } from '../ports.ts';
import { READ_ONLY } from './classify-error.ts';
import { createSql, type SqlPorts } from './create-sql.ts';
import { DatabaseFailure } from './database-failure.ts';
import { rowTypes, type TypeParsers } from './row-types.ts';

/**
 * What we use of a connected client of `pg` or `@neondatabase/serverless`. An app may have another version of the package than
 * we have, so we describe the client instead of importing its class.
 */
export interface SqlClient extends TypeParsers {
  query(statement: {
    readonly name?: string;
    readonly text: string;
    readonly values: unknown[];
    readonly types: TypeParsers;
  }): Promise<{ readonly rows: readonly unknown[] }>;
  on(event: 'error', listener: () => void): unknown;
  removeListener(event: 'error', listener: () => void): unknown;
  /** Gives the client back. With `true`, its connection is closed, even if a statement is still running. */
  release(close: boolean): void;
}

export interface ClientSource {
  /** Waits for a free client. */
  connect(): Promise<SqlClient>;
  /** Asks the server to stop the statement of this client. Takes a moment at most, and never rejects. */
  cancel(client: SqlClient): Promise<void>;
  /** Sends a statement. Default: without a name, so that poolers in transaction mode work too. */
  readonly send?: (
    client: SqlClient,
    ...statement: Parameters<SqlClient['query']>
  ) => ReturnType<SqlClient['query']>;
  /** Removes secrets from a text. */
  readonly redact: (text: string) => string;
}

/** Creates the `Sql` port over connections, with the retries, row types and errors of the HTTP driver. */
export function createClientSql(
  { connect, cancel, send, redact }: ClientSource,
  ports: SqlPorts,
): Sql {
  return createSql(async (text, values, stop) => {
    const failure = (thrown: unknown): DatabaseFailure =>
      new DatabaseFailure(thrown, { abortedByUs: stop.aborted, redact });
    const client = await connect().catch((thrown: unknown) => {
      throw failure(thrown);
    });
    const giveBack = returnOnce(client);
    if (stop.aborted) {
      giveBack(false);
      throw failure(stop.reason);
    }
    // If the network is gone, neither the statement nor its cancellation gets an answer. Closing the connection ends both.
    const onAbort = (): void => void cancel(client).then(() => giveBack(true));
    stop.addEventListener('abort', onAbort, { once: true });
    try {
      const statement = {
        text,
        values: [...values],
        types: rowTypes(client),
        queryMode: 'extended',
      };
      const { rows } = await (send?.(client, statement) ?? client.query(statement));
      // A late cancellation could still stop the next statement of this connection.
      giveBack(stop.aborted);
      return rows;
    } catch (thrown) {
      const failed = failure(thrown);
      // After a failover, an old connection still leads to the server that has become read-only.
      giveBack(stop.aborted || failed.kind === 'unknown' || failed.sqlState === READ_ONLY);
      throw failed;
    } finally {
      stop.removeEventListener('abort', onAbort);
    }
  }, ports);
}

/**
 * Besides the error of the statement, a broken connection causes an `error` event of its client. Without a listener, that would
 * end the process, and a pool listens only while the client is idle.
 */
function returnOnce(client: SqlClient): (close: boolean) => void {
  const ignore = (): void => undefined;
  client.on('error', ignore);
  let returned = false;
  return (close) => {
    if (returned) return;
    returned = true;
    client.release(close);
    client.removeListener('error', ignore);
  };
}
