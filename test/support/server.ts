/** The servers of a test worker. Each one starts when a test first asks for it: see `global-setup.ts`. */
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { get } from 'node:http';
import type { IncomingMessage } from 'node:http';
import { text } from 'node:stream/consumers';
import pg from 'pg';
import { inject } from 'vitest';

import { migrate, migrationSql } from '../../infra/migrate.ts';
import { installTestClock } from './clock.ts';
import { WATCH_PERMITS } from './sql/invariants.ts';
import { addStateChecks, STATE_CHECKS } from './sql/state-checks.ts';

declare module 'vitest' {
  interface ProvidedContext {
    /** Where a worker asks for its servers. */
    serversUrl: string;
    /** True in the test project that uses the pooler. */
    pooled: boolean;
    /** SQL that changes the routines of each test database. `npm run mutants` sets it. */
    patch?: string;
  }
}

export interface Address {
  readonly host: string;
  readonly port: number;
}

export interface TestServer extends Address {
  readonly user: string;
  readonly password: string;
  /** `postgres://user:password@host:port`, without a database. */
  readonly url: string;
}

/**
 * The Postgres of this test worker. No other test file uses it meanwhile. That matters, because the cursors of the log wait for
 * the oldest transaction of the whole server, and because roles and the write-ahead log belong to the whole server.
 */
export function testServer(): Promise<TestServer> {
  return ask('postgres');
}

/** PgBouncer in front of `testServer()`. Check `poolerBinary()` first, because not every machine has it. */
export function testPooler(): Promise<Address> {
  return ask('pooler');
}

/** It avoids `fetch`, because tests replace that. */
async function ask<Server>(kind: string): Promise<Server> {
  const url = `${inject('serversUrl')}/${process.env['VITEST_POOL_ID']}/${kind}`;
  const [response] = (await once(get(url, { agent: false }), 'response')) as [IncomingMessage];
  const body = await text(response);
  if (response.statusCode !== 200) throw new Error(body);
  return JSON.parse(body) as Server;
}

type TemplateClock = 'test' | 'real';

/** Watch mode starts new workers for each run, so this never outlives an edit. */
const templates: Partial<Record<TemplateClock, Promise<string>>> = {};

/** The name of a migrated database on `testServer()`, with the test clock or the real one. Copy it, and don't connect to it. */
export function testTemplate(clock: TemplateClock = 'real'): Promise<string> {
  return (templates[clock] ??= findOrCreateTemplate(clock));
}

/** The name contains a hash of the SQL, so that a server that outlives an edit never offers the old tables or routines. */
async function findOrCreateTemplate(clock: TemplateClock): Promise<string> {
  const hash = createHash('sha256')
    .update(await migrationSql())
    .update(STATE_CHECKS.join())
    .update(WATCH_PERMITS)
    .update(String(installTestClock));
  const prefix = `template_${clock}_`;
  const name = `${prefix}${hash.digest('hex').slice(0, 16)}`;
  const found = await listDatabases(prefix);
  if (found.includes(name)) return name;
  for (const stale of found) await dropDatabase(stale);
  // It gets its name only when it is complete, because the SQL may be broken.
  const draft = `${prefix}draft`;
  await asAdmin(`create database ${draft} strategy file_copy`);
  const connectionString = `${(await testServer()).url}/${draft}`;
  const pool = new pg.Pool({ connectionString });
  try {
    if (clock === 'test') await installTestClock(pool);
    await migrate({ connectionString });
    await addStateChecks(connectionString);
    if (clock === 'test') await pool.query(WATCH_PERMITS);
  } finally {
    await pool.end();
  }
  await asAdmin(`alter database ${draft} rename to ${name}`);
  return name;
}

async function listDatabases(prefix: string): Promise<string[]> {
  const rows = await asAdmin<{ datname: string }>('select datname from pg_database');
  return rows.map((row) => row.datname).filter((name) => name.startsWith(prefix));
}

/** Drops a database, even with open connections. */
export async function dropDatabase(name: string): Promise<void> {
  await asAdmin(`drop database if exists ${name} with (force)`);
}

/** Runs a statement as the superuser, outside of any test database. */
export async function asAdmin<Row>(statement: string): Promise<Row[]> {
  const client = new pg.Client({ connectionString: `${(await testServer()).url}/postgres` });
  await client.connect();
  try {
    return (await client.query(statement)).rows as Row[];
  } finally {
    await client.end();
  }
}
