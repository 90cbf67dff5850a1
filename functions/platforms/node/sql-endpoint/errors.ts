import type { DatabaseError } from 'pg';

/** An error that carries the HTTP status and JSON body to respond with. */
export class EndpointError extends Error {
  override readonly name = 'EndpointError';
  readonly status: number;
  readonly body: object;

  /** @param cause the underlying Postgres error, if any */
  constructor(status: number, message: string, cause: Partial<DatabaseError> = {}) {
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
  const message = error instanceof Error ? error.message : String(error);
  // `pg` and PGlite each have their own class for an error from Postgres.
  if ('severity' in Object(error)) return new EndpointError(400, message, error as DatabaseError);
  return new EndpointError(400, `error communicating with the server: ${message}`);
}
