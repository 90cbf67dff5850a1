import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { parseEnv } from 'node:util';
import pg from 'pg';

import { createRedactor, DatabaseFailure } from '../../../shared/database/errors.ts';
import { ROOT } from '../../dev/state-folder.ts';

const CONNECT_TIMEOUT_MS = 20_000;
const STATEMENT_TIMEOUT_MS = 30_000;
/** A check soon stops waiting for a lock, because other sessions would have to wait behind it. */
const LOCK_TIMEOUT_MS = 2000;

export type Query = <Row extends pg.QueryResultRow>(
  text: string,
  values?: readonly unknown[],
  /** Settings of Postgres for this query only. */
  settings?: Readonly<Record<string, string>>,
) => Promise<Row[]>;

/** The SQLSTATE with which a query has failed. */
export function getSqlState(error: unknown): string | undefined {
  return error instanceof DatabaseFailure ? error.sqlState : undefined;
}

/** The database session for the checks. */
export interface DoctorDatabase {
  /** User, host and database; no password. */
  readonly description: string;
  readonly query: Query;
  readonly close: () => Promise<void>;
}

/**
 * Opens a session. It takes every URL that `pg` takes, also one without a password.
 *
 * @throws {DatabaseFailure} if the connection fails. Queries throw it too
 */
export async function openDatabase(connectionString: string): Promise<DoctorDatabase> {
  const redact = createRedactor(connectionString);
  const safely = async <Value>(work: () => Promise<Value>): Promise<Value> => {
    try {
      return await work();
    } catch (error) {
      throw new DatabaseFailure(error, { redact });
    }
  };
  const client = await safely(async () => {
    const opened = new pg.Client({
      connectionString,
      connectionTimeoutMillis: CONNECT_TIMEOUT_MS,
      application_name: 'leasehold doctor',
    });
    // If the connection breaks between two queries, the next query reports it.
    opened.on('error', () => undefined);
    await opened.connect().catch((error: unknown) => {
      // After a failed login, the server may still wait for a password, which would keep this process alive.
      void opened.end();
      throw error;
    });
    return opened;
  });
  // Behind a pooler, a setting of the session would stay for the app. So each query has a transaction with local settings.
  const query: Query = (text, values = [], settings = {}) =>
    safely(async () => {
      await client.query('begin');
      try {
        await client.query('select set_config(key, value, true) from json_each_text($1)', [
          { statement_timeout: STATEMENT_TIMEOUT_MS, lock_timeout: LOCK_TIMEOUT_MS, ...settings },
        ]);
        return (await client.query<never>(text, [...values])).rows;
      } finally {
        await client.query('rollback').catch(() => undefined);
      }
    });
  return {
    description: `${client.user}@${client.host}/${client.database}`,
    query,
    close: () => client.end(),
  };
}

/** Reads the connection from the file that `npm start` writes for `psql`. */
export function localDatabaseUrl(): string | undefined {
  const file = join(ROOT, '.leasehold', 'pg_service.conf');
  if (!existsSync(file)) return undefined;
  const lines = readFileSync(file, 'utf8').replace('[leasehold]\n', '');
  const { host, port, user, password, dbname } = parseEnv(lines);
  if (!host || !user || !password || !dbname) return undefined;
  const url = new URL(`postgres://${host}:${port ?? '5432'}/${dbname}`);
  url.username = user;
  url.password = password;
  return url.href;
}
