import pg from 'pg';

import { errorMessage } from '../../cli/errors.ts';

/** An error that carries the HTTP status and JSON body to respond with. */
export class EndpointError extends Error {
  override readonly name = 'EndpointError';
  readonly status: number;
  readonly body: object;

  /** @param cause the underlying Postgres error, if any */
  constructor(status: number, message: string, cause: Partial<pg.DatabaseError> = {}) {
    super(message);
    this.status = status;
    // Match Neon's proxy, which always sends all of these fields in this order.
    this.body = {
      message,
      code: cause.code ?? '',
      detail: cause.detail ?? null,
      hint: cause.hint ?? null,
      position: cause.position ?? null,
      internalPosition: cause.internalPosition ?? null,
      internalQuery: cause.internalQuery ?? null,
      severity: cause.severity ?? '',
      where: cause.where ?? null,
      table: cause.table ?? null,
      column: cause.column ?? null,
      schema: cause.schema ?? null,
      dataType: cause.dataType ?? null,
      constraint: cause.constraint ?? null,
      file: cause.file ?? null,
      line: cause.line ?? null,
      routine: cause.routine ?? null,
    };
  }
}

/** Converts a statement failure to an error with status 400. If the connection was lost, the error has no code. */
export function statementError(error: unknown): EndpointError {
  if (error instanceof pg.DatabaseError) return new EndpointError(400, error.message, error);
  return new EndpointError(400, `error communicating with the server: ${errorMessage(error)}`);
}

/**
 * Converts a connection failure to the error that Neon would return. A wrong password gets status 400 and no SQLSTATE, because
 * Neon's proxy checks passwords itself. A missing database gets status 400 with a SQLSTATE. Everything else gets status 500.
 */
export function connectError(error: unknown, user: string): EndpointError {
  if (!(error instanceof pg.DatabaseError)) {
    const message = errorMessage(error);
    return message.startsWith('timeout exceeded')
      ? new EndpointError(
          500,
          'Failed to acquire permit to connect to the database. Too many database connection attempts are currently ongoing.',
        )
      : new EndpointError(500, `Couldn't connect to compute node: ${message}`);
  }
  if (error.code === '28P01' || error.code === '28000') {
    return new EndpointError(400, `password authentication failed for user '${user}'`);
  }
  return new EndpointError(error.code === '3D000' ? 400 : 500, error.message, error);
}
