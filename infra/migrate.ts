/**
 * Updates the schema of a database, in three phases. It may be cut off anywhere, and the next run goes on from there.
 *
 * 1. One transaction changes tables and routines: see `migration-sql.ts`.
 * 2. Missing and invalid indexes are built concurrently.
 * 3. Retired functions are dropped, once their running calls have ended.
 *
 * Several migrators may start at the same time. Each transaction takes an advisory lock, so one works, and the others wait
 * and then find nothing to do. No lock belongs to the session, so the connection may go through a transaction pooler.
 */
import { setTimeout as pause } from 'node:timers/promises';
import pg from 'pg';

import { getRemedy, READ_ONLY, WRONG_SETTING } from '../shared/database/errors.ts';
import { inSchema } from '../shared/database/in-schema.ts';
import {
  buildStatement,
  DROP_RETIRED,
  MIGRATE_LOCK_ID,
  OLDEST_POSTGRES,
  readRelease,
  RETIRED,
} from '../functions/platforms/node/migrations/sql.ts';
import type { MigrationSqlOptions, Release } from '../functions/platforms/node/migrations/sql.ts';

export { migrationSql } from '../functions/platforms/node/migrations/sql.ts';

/** Those of the user or the database are meant for the app. */
const SETTINGS = ['search_path = pg_catalog, pg_temp', 'statement_timeout = 0', 'lock_timeout = 0'];
const SET_LOCAL = SETTINGS.map((setting) => `set local ${setting};`).join(' ');
/** How long to wait for running calls of old functions. After that, the next migration drops these functions. */
const RETIRED_TIMEOUT_MS = 5000;
/** Pause while waiting for another session. No transaction is open meanwhile. */
const POLL_MS = 250;
/** The SQLSTATEs of two migrators that begin with one index at the same moment: a deadlock, it exists, or it is gone. */
const INDEX_RACES = ['40P01', '42P07', '42704', '42P01'];

type Log = (line: string) => void;

export interface MigrateOptions extends MigrationSqlOptions {
  /** A `postgres://` URL, direct or pooled. Its user must own the schema, or be allowed to create it. */
  readonly connectionString: string | undefined;
  /** Receives one line per step. */
  readonly log?: (line: string) => void;
}

export interface MigrateResult {
  /** Names of the migrations that this run applied, in order. */
  readonly applied: readonly string[];
  readonly routines: number;
}

/**
 * Migrates a database. If it throws, the finished steps stay, and you can run it again. It first checks the version, the encoding
 * and its rights.
 *
 * @example await migrate({ connectionString: process.env.DATABASE_URL, log: console.log });
 */
export async function migrate(options: MigrateOptions): Promise<MigrateResult> {
  const log = (line: string) => options.log?.(inSchema(line, options.schema));
  // `pg` would connect to a default database instead.
  if (!options.connectionString)
    throw new Error('migrate needs a connectionString. Is DATABASE_URL set?');
  const release = readRelease();
  const statement = buildStatement(release, options);
  const client = new pg.Client({
    connectionString: options.connectionString,
    fallback_application_name: 'leasehold migrate',
  });
  const send = client.query.bind(client);
  client.query = ((text: string, values?: unknown[]) =>
    send(inSchema(text, options.schema), values)) as never;
  // If the connection breaks between two queries, the next query reports it.
  client.on('error', () => undefined);
  try {
    // After a failed login the server may still wait for a password, so the connection is closed then too.
    await client.connect();
    await checkDatabase(client, options.schema);
    const steps = await runLocked(client, log, statement);
    for (const line of steps.length > 0 ? steps : ['the tables are up to date']) log(line);
    const [found] = await read<{ version: number; oldest: number }>(
      client,
      'select max(version) as version, max(oldest_code) as oldest from leasehold.migrations',
    );
    if (found && found.oldest > release.version) {
      throw new Error(
        `The database requires a release with schema ${found.oldest} or later, but this release has schema ${release.version}. Deploy a newer release.`,
      );
    }
    if (found?.version === release.version) {
      await buildIndexes(client, log, release);
      await dropRetired(client, log);
    }
    await warnOfSettings(client, log);
    const applied = steps.flatMap((line) => /^applied (.+)/.exec(line)?.[1] ?? []);
    return { applied, routines: release.routines.size };
  } finally {
    await client.end();
  }
}

/** Runs a query with our settings, which end with it. */
async function read<Row = unknown>(client: pg.Client, text: string): Promise<Row[]> {
  const results = (await client.query(`${SET_LOCAL} ${text}`)) as unknown as { rows: Row[] }[];
  return results.at(-1)?.rows ?? [];
}

/** Rejects a database that Leasehold cannot live in, before anything changes. */
async function checkDatabase(client: pg.Client, schema: string | undefined): Promise<void> {
  const rows = await read<DatabaseFacts>(
    client,
    `select current_setting('server_version') as version, current_setting('server_encoding') as encoding,
       current_setting('transaction_read_only') = 'on' as is_read_only,
       quote_ident(current_user) as user, quote_ident(current_database()) as database,
       has_database_privilege(current_database(), 'create') as may_create,
       to_regnamespace('leasehold') is not null as has_schema`,
  );
  const problem = rows[0] && findProblem(rows[0]);
  if (problem !== undefined) throw new Error(inSchema(problem, schema));
}

interface DatabaseFacts {
  readonly version: string;
  readonly encoding: string;
  readonly is_read_only: boolean;
  readonly user: string;
  readonly database: string;
  readonly may_create: boolean;
  readonly has_schema: boolean;
}

function findProblem(facts: DatabaseFacts): string | undefined {
  const { version, encoding, user, database } = facts;
  if (Number.parseInt(version, 10) < OLDEST_POSTGRES) {
    return `This database runs Postgres ${version}. Leasehold needs Postgres ${OLDEST_POSTGRES} or later.`;
  }
  if (encoding !== 'UTF8') {
    return `This database has the encoding ${encoding}, which cannot store every payload. Use a UTF8 database instead: create database <name> template template0 encoding 'UTF8';`;
  }
  if (facts.is_read_only) return getRemedy({ sqlState: READ_ONLY });
  if (facts.may_create || facts.has_schema) return undefined;
  return `${user} does not have permission to create the schema "leasehold". As the owner of ${database}, run: create schema leasehold authorization ${user}; or: grant create on database ${database} to ${user};`;
}

/** The app may connect as another user with other settings, so wrong ones do not fail the migration. */
async function warnOfSettings(client: pg.Client, log: Log): Promise<void> {
  try {
    await client.query('select leasehold.schema_version()');
  } catch (error) {
    if (!(error instanceof pg.DatabaseError) || error.code !== WRONG_SETTING) throw error;
    log(`Warning: an app with this DATABASE_URL cannot run jobs. ${error.message}`);
  }
}

/** Runs a statement while no other migrator works, and returns the steps that it has reported. */
async function runLocked(client: pg.Client, log: Log, statement: string): Promise<string[]> {
  let reportedPid: number | undefined;
  for (;;) {
    await client.query(
      `begin isolation level read committed; ${SET_LOCAL} set local client_min_messages = error`,
    );
    const { rows } = await client.query<{ locked: boolean }>(
      `select pg_try_advisory_xact_lock(${MIGRATE_LOCK_ID}) as locked`,
    );
    if (rows[0]?.locked === true) break;
    const holder = await lockHolder(client);
    await client.query('rollback');
    if (holder !== undefined && holder.pid !== reportedPid) {
      log(
        `Waiting for another migration: "${holder.application}", process ${holder.pid}, since ${holder.since}. ` +
          `If it hangs, end it with: select pg_terminate_backend(${holder.pid})`,
      );
      reportedPid = holder.pid;
    }
    await pause(POLL_MS);
  }
  const steps: string[] = [];
  client.on('notice', ({ message = '' }) => steps.push(message));
  // The commit is part of the message. Otherwise a client that hangs now would keep the tables locked.
  await client.query(`${statement} commit`);
  client.removeAllListeners('notice');
  return steps;
}

interface LockHolder {
  readonly pid: number;
  readonly application: string;
  /** Start of its transaction, or of its idle time. */
  readonly since: string;
}

async function lockHolder(client: pg.Client): Promise<LockHolder | undefined> {
  const { rows } = await client.query<LockHolder>(
    `select a.pid, coalesce(nullif(a.application_name, ''), 'unnamed') as application,
       coalesce(to_char(coalesce(a.xact_start, a.state_change) at time zone 'utc', 'YYYY-MM-DD HH24:MI:SS "UTC"'), 'unknown') as since
     from pg_locks l
     join pg_stat_activity a on a.pid = l.pid
     where l.locktype = 'advisory' and l.granted and l.objsubid = 1 and a.datname = current_database()
       and (l.classid::bigint << 32) + l.objid::bigint = ${MIGRATE_LOCK_ID}
     limit 1`,
  );
  return rows[0];
}

/** Looks at the catalogue before each statement, because no lock keeps other migrators away outside of a transaction. */
async function buildIndexes(client: pg.Client, log: Log, { indexes }: Release): Promise<void> {
  // A concurrent build cannot have local settings. A pooler would pass those of the session on to the app; it shows itself by
  // an invented process id.
  const [session] = await read<{ pid: number }>(client, 'select pg_backend_pid() as pid');
  if ('processID' in client && client.processID === session?.pid)
    await client.query(SETTINGS.map((setting) => `set ${setting};`).join(' '));
  let reportedPid: number | undefined;
  for (let races = 0; ;) {
    const found = await read<FoundIndex>(
      client,
      `select c.relname as name, i.indisvalid as is_valid, (
         select min(b.pid) from pg_stat_progress_create_index b join pg_locks l on l.pid = b.pid
         where b.datname = current_database() and l.relation = i.indrelid) as builder
       from pg_index i join pg_class c on c.oid = i.indexrelid where c.relnamespace = 'leasehold'::regnamespace`,
    );
    const statement = nextIndexStatement(indexes, found);
    if (statement === undefined) return;
    // An index is also invalid while it is being built, and the build of a killed migrator goes on in the server.
    const builder = found.find((one) => one.builder !== null)?.builder;
    if (builder) {
      if (builder !== reportedPid)
        log(`Waiting for process ${builder}, which is building an index.`);
      reportedPid = builder;
      await pause(POLL_MS);
      continue;
    }
    log(statement);
    await client.query(statement).catch((error: pg.DatabaseError) => {
      if (!INDEX_RACES.includes(error.code ?? '') || (races += 1) > 10) throw error;
    });
  }
}

interface FoundIndex {
  readonly name: string;
  readonly is_valid: boolean;
  /** A process that builds an index on the same table. */
  readonly builder: number | null;
}

function nextIndexStatement(wanted: Release['indexes'], found: FoundIndex[]): string | undefined {
  const invalid = found.filter((one) => !one.is_valid).map(({ name }) => name);
  // An interrupted `reindex` leaves such a copy behind.
  const copy = invalid.find((name) => /^\w+_cc(new|old)\d*$/.test(name));
  if (copy !== undefined) return `drop index concurrently leasehold.${copy}`;
  for (const [name, index] of wanted) {
    if (invalid.includes(name)) return `reindex index concurrently leasehold.${name}`;
    if (!found.some((one) => one.name === name)) return index.create('concurrently');
  }
  return undefined;
}

async function dropRetired(client: pg.Client, log: Log): Promise<void> {
  const until = performance.now() + RETIRED_TIMEOUT_MS;
  while ((await read(client, `select from ${RETIRED}`)).length > 0) {
    if (performance.now() > until)
      return log('Functions named retired_* are still in use. A later migration will drop them.');
    await pause(POLL_MS);
    await runLocked(client, log, `do $$ ${DROP_RETIRED} $$;`);
  }
}
