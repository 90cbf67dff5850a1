import pg from 'pg';

import { createRedactor } from '../../shared/database/errors.ts';
import { errorCode } from './errors.ts';

const CONNECT_TIMEOUT_MS = 20_000;

/** Does the work on a connection of its own. An open transaction is rolled back at the end. */
export async function withClient<Result>(
  url: string,
  work: (client: pg.Client) => Promise<Result>,
): Promise<Result> {
  const client = new pg.Client({
    connectionString: url,
    connectionTimeoutMillis: CONNECT_TIMEOUT_MS,
    fallback_application_name: 'leasehold',
  });
  // If the connection breaks between two queries, the next query reports it.
  client.on('error', () => undefined);
  await client.connect().catch((error: unknown) => {
    const { host, pathname } = new URL(url);
    const reason = (error instanceof Error && error.message) || errorCode(error) || 'unknown error';
    throw new Error(`Cannot connect to ${host}${pathname}: ${createRedactor(url)(reason)}`);
  });
  try {
    return await work(client);
  } finally {
    await client.end();
  }
}
