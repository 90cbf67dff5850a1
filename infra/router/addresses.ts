import pg from 'pg';

import { createRedactor } from '../../shared/database/errors.ts';
import { readSettings } from '../cli/connection.ts';
import { errorCode, usageError } from '../cli/errors.ts';
import type { Terminal } from '../cli/terminal.ts';

/** The connection strings of a shard router, and of its databases by name. One of them is `home`. */
export interface Addresses {
  readonly router: string;
  readonly databases: Readonly<Record<string, string>>;
}

const CONNECT_TIMEOUT_MS = 20_000;
/** Some platforms set DATABASE_URL_UNPOOLED to a second address of DATABASE_URL. */
const DATABASE_VARIABLE = /^DATABASE_URL_(?!UNPOOLED$)([A-Z][A-Z0-9_]{0,39})$/;

/**
 * Reads `DATABASE_URL` for the shard router, and `DATABASE_URL_<NAME>` for each database. With a file, it ignores the
 * environment, where a variable such as `DATABASE_URL_TEST` would add a database for good.
 *
 * @throws {CliError} if the shard router or the home database is missing, or if a value is no connection string
 */
export function readAddresses(terminal: Terminal, envFile: string | undefined): Addresses {
  const settings =
    envFile === undefined ? terminal.env : readSettings({ ...terminal, env: {} }, envFile);
  const read = (variable: string, what: string): string => {
    const url = settings[variable] ?? '';
    if (/^postgres(ql)?:\/\//.test(url) && URL.canParse(url)) return url;
    throw usageError(`Set ${variable} to the connection string of ${what} (postgres://…).`);
  };
  const router = read('DATABASE_URL', 'the shard router');
  const databases: Record<string, string> = {};
  for (const variable of ['DATABASE_URL_HOME', ...Object.keys(settings)]) {
    const name = DATABASE_VARIABLE.exec(variable)?.[1]?.toLowerCase();
    if (name !== undefined) databases[name] = read(variable, `the database "${name}"`);
  }
  return { router, databases };
}

/** Does the work on a connection of its own. An open transaction is rolled back at the end. */
export async function withClient<Result>(
  url: string,
  work: (client: pg.Client) => Promise<Result>,
): Promise<Result> {
  const client = new pg.Client({
    connectionString: url,
    connectionTimeoutMillis: CONNECT_TIMEOUT_MS,
    fallback_application_name: 'leasehold router',
  });
  // If the connection breaks between two queries, the next query reports it.
  client.on('error', () => undefined);
  await client.connect().catch((error: unknown) => {
    const { host, pathname } = new URL(url);
    const reason = (error instanceof Error && error.message) || errorCode(error) || 'no reason';
    throw new Error(`Cannot connect to ${host}${pathname}: ${createRedactor(url)(reason)}`);
  });
  try {
    return await work(client);
  } finally {
    await client.end();
  }
}

export async function hasTable(client: pg.Client, table: string): Promise<boolean> {
  return (await selectValue(client, 'to_regclass($1)', table)) !== undefined;
}

/** Returns the value of an SQL expression as text, or undefined for null. */
export async function selectValue(
  client: pg.Client,
  expression: string,
  ...values: string[]
): Promise<string | undefined> {
  const { rows } = await client.query<{ value: string | null }>(
    `select (${expression})::text as value`,
    values,
  );
  return rows[0]?.value ?? undefined;
}
