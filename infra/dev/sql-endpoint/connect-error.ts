import pg from 'pg';

import { EndpointError } from '../../../functions/platforms/node/sql-endpoint/errors.ts';
import { errorMessage } from '../../cli/errors.ts';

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
