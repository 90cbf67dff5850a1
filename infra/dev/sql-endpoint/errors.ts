import pg from 'pg';

import { errorMessage } from '../../cli/errors.ts';

/** An error with the status and the JSON body of its response. */
export class EndpointError extends Error {
  override readonly name = 'EndpointError';
  readonly status: number;
  readonly body: object;

  /** @param cause the error of Postgres, if there is one */
  constructor(status: number, message: string, cause: Partial<pg.DatabaseError> = {}) {
    super(message);
    this.status = status;
    // Neon's proxy always sends all fields, in this order.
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

/** The error for a failed statement. Its status is always 400. If the connection broke, the error has no code. */
export function statementError(error: unknown): EndpointError {
  if (error instanceof pg.DatabaseError) return new EndpointError(400, error.message, error);
  return new EndpointError(400, `error communicating with the server: ${errorMessage(error)}`);
}

/**
 * The error for a connection that could not be opened. A wrong password has no SQLSTATE, because Neon's proxy checks passwords
 * itself. A missing database has one. All other errors have the status 500.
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
