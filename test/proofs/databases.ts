/** The databases of the proofs. A `server` is `postgres://user:password@host:port` of a superuser. */
import { randomBytes } from 'node:crypto';
import pg from 'pg';

export interface Database {
  readonly name: string;
  readonly url: string;
  /** Drops it, even with open connections. */
  readonly drop: () => Promise<void>;
}

interface DatabaseOptions {
  /** Default: a random one. */
  readonly name?: string;
  /** The database to copy, which must have no open connections. Default: an empty one. */
  readonly template?: string;
  /** `false` is faster, but loses commits if the proof crashes the server. Default: `true`. */
  readonly isDurable?: boolean;
}

export async function createDatabase(
  server: string,
  {
    name = `proof_${randomBytes(6).toString('hex')}`,
    template = 'template0',
    isDurable = true,
  }: DatabaseOptions = {},
): Promise<Database> {
  const admin = `${server}/postgres`;
  await runStatement(admin, `create database ${name} template ${template}`);
  if (!isDurable) await runStatement(admin, `alter database ${name} set synchronous_commit = off`);
  return {
    name,
    url: `${server}/${name}`,
    drop: () => runStatement(admin, `drop database if exists ${name} with (force)`),
  };
}

/** Calls `work`, and then drops the databases that it left, so that a long run can't fill the disk. */
export async function dropNewDatabases<Result>(
  server: string,
  work: () => Promise<Result>,
): Promise<Result> {
  const admin = `${server}/postgres`;
  const list = async (): Promise<Set<unknown>> =>
    new Set(
      (await selectRows(admin, 'select datname from pg_database')).map((row) => row['datname']),
    );
  const before = await list();
  const result = await work();
  for (const name of (await list()).difference(before))
    await runStatement(admin, `drop database ${String(name)} with (force)`);
  return result;
}

/** Uses a new connection, so it also works after a crash of the server. */
export async function runStatement(connectionString: string, statement: string): Promise<void> {
  await selectRows(connectionString, statement);
}

async function selectRows(
  connectionString: string,
  statement: string,
): Promise<Record<string, unknown>[]> {
  const client = new pg.Client({ connectionString });
  await client.connect();
  try {
    return (await client.query<Record<string, unknown>>(statement)).rows;
  } finally {
    await client.end();
  }
}

/** A pool that keeps its connections, because a new one must compile our routines again. */
export function createPool(connectionString: string, max = 20): pg.Pool {
  const pool = new pg.Pool({ connectionString, max, idleTimeoutMillis: 0 });
  // Idle connections break when their database is dropped, or the server stops.
  return pool.on('error', () => undefined);
}
