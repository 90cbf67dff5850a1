/** The database of `npm start` and of `leasehold dev`: a built-in Postgres, or the database in `DATABASE_URL`. */
import { appendFileSync } from 'node:fs';
import pg from 'pg';

import { errorMessage } from '../cli/errors.ts';
import { migrate } from '../migrate.ts';
import type { PostgresPackage } from './postgres-programs.ts';
import { startPostgres } from './postgres.ts';
import type { Postgres } from './postgres.ts';
import type { Shutdown } from './processes.ts';
import { startSqlEndpoint } from './sql-endpoint/endpoint.ts';
import { writePrivateFile } from './state-folder.ts';
import type { StateFolder } from './state-folder.ts';

const NEON_DOMAIN = '.neon.tech';
const DEFAULT_PORT = 5432;
/** Values of `sslmode` that allow a connection without TLS. */
const NO_TLS = new Set(['disable', 'allow', 'prefer']);

export interface LocalDatabase {
  /** For every driver, because its port speaks both Postgres and Neon's HTTP protocol. */
  readonly url: string;
  /** Text for people, without the password. */
  readonly description: string;
  /** Folder with the data of the built-in Postgres. */
  readonly dataFolder: string | undefined;
  /** Resolves if the built-in Postgres ends. Never resolves for another database. */
  readonly ended: Promise<void>;
}

export interface OpenOptions {
  readonly state: StateFolder;
  /** The value of `DATABASE_URL`, if it is set. */
  readonly url: string | undefined;
  /** The setting that has this URL, if the app's files do. */
  readonly source?: string | undefined;
  /** The database in the built-in Postgres. Default: `leasehold`. */
  readonly name?: string | undefined;
  readonly schemas?: readonly string[] | undefined;
  /** The Postgres programs. Default: those that are installed here. */
  readonly programs: PostgresPackage | undefined;
  /** Stops the database later, also if this function throws. */
  readonly running: Shutdown;
  readonly print: (line: string) => void;
}

/**
 * Starts the built-in Postgres, or uses the one at `url`, and migrates it.
 *
 * @throws with a message that never contains the connection string
 */
export async function openLocalDatabase(options: OpenOptions): Promise<LocalDatabase> {
  const { state, url, source, running, print } = options;
  print(
    url === undefined ? 'starting Postgres' : `using the database in ${source ?? 'DATABASE_URL'}`,
  );
  const database = await (url === undefined ? startBuiltIn(options) : useExisting(url, running));
  try {
    for (const schema of options.schemas ?? ['leasehold'])
      await migrate({ connectionString: database.url, schema, log: print });
  } catch (error) {
    const hint =
      url === undefined
        ? `See ${state.postgresLog}`
        : source
          ? `Start that database, or correct ${source}. To use an empty database instead, run "leasehold dev --built-in"`
          : 'Check the host, port, user, password and database name in DATABASE_URL, and whether the user may create a schema';
    const reason = errorMessage(error);
    throw new Error(`Migrating the database failed: ${reason}. ${hint}.`, { cause: error });
  }
  return database;
}

async function startBuiltIn(options: OpenOptions): Promise<LocalDatabase> {
  const { state, programs, running, name = 'leasehold' } = options;
  // The log is private, because it contains error messages and names.
  writePrivateFile(state.postgresLog, '');
  const log = (line: string): void => appendFileSync(state.postgresLog, `${line}\n`);
  const postgres = await startPostgres({ dataDir: state.postgres, programs, log });
  running.add('database', postgres.stop);
  await createDatabase(postgres, name);
  const endpoint = await startSqlEndpoint({ upstream: postgres });
  running.add('SQL endpoint', endpoint.close);
  const { user, password } = postgres;
  writePrivateFile(
    state.databaseService,
    `[leasehold]\nhost=127.0.0.1\nport=${endpoint.port}\nuser=${user}\npassword=${password}\ndbname=${name}\n`,
  );
  return {
    url: `postgres://${user}:${password}@127.0.0.1:${endpoint.port}/${name}`,
    description: `Postgres on port ${endpoint.port}; PGSERVICEFILE='${state.databaseService}' psql service=leasehold`,
    dataFolder: postgres.cluster,
    ended: postgres.ended,
  };
}

async function createDatabase(
  { host, port, user, password }: Postgres,
  name: string,
): Promise<void> {
  const client = new pg.Client({ host, port, user, password, database: 'postgres' });
  await client.connect();
  try {
    const found = await client.query('select from pg_database where datname = $1', [name]);
    if (found.rowCount === 0) await client.query(`create database ${pg.escapeIdentifier(name)}`);
  } finally {
    await client.end();
  }
}

/** Only Neon speaks HTTP itself. Any other database gets a local port that does, if its URL has a password. */
async function useExisting(connectionString: string, running: Shutdown): Promise<LocalDatabase> {
  const url = new URL(connectionString);
  const existing = {
    // Without a name in the URL, Postgres takes that of the user.
    description: `Postgres at ${url.host}/${url.pathname.slice(1) || url.username}`,
    dataFolder: undefined,
    ended: new Promise<void>(() => undefined),
  };
  if (url.hostname.endsWith(NEON_DOMAIN) || url.password === '') {
    return { ...existing, url: url.href };
  }
  if (!NO_TLS.has(url.searchParams.get('sslmode') ?? 'disable')) {
    throw new Error(
      'DATABASE_URL requires TLS (sslmode), but the local /sql endpoint does not support it. Use a Neon host or sslmode=disable.',
    );
  }
  const endpoint = await startSqlEndpoint({
    upstream: { host: url.hostname, port: Number(url.port || DEFAULT_PORT) },
  });
  running.add('SQL endpoint', endpoint.close);
  url.host = `127.0.0.1:${endpoint.port}`;
  // The app's own errors will name this port.
  const description = `${existing.description}, through a proxy on port ${endpoint.port}`;
  return { ...existing, description, url: url.href };
}
