/**
 * Updates the schema of a database: runs each new migration once, and then replaces all SQL functions.
 *
 * Several migrators may start at the same time. Each transaction takes an advisory lock, so one works, and the others wait
 * and then find nothing to do. The session has no state of its own, so the connection may go through a transaction pooler.
 * If the database has migrations that this code does not know, nothing is changed: old code must not replace newer functions.
 */
import { readdir, readFile } from 'node:fs/promises';
import { join, parse } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import pg from 'pg';

import { getRemedy, READ_ONLY, WRONG_SETTING } from '../shared/database/errors.ts';
import { migrationsFolder } from './migrations-folder.ts';
import { readRoutineFiles, readRoutines } from './routines.ts';

/** The oldest major version of Postgres that has all that the SQL functions use. */
export const OLDEST_POSTGRES = 15;
/** Returns a row if the database is a front for other databases. */
export const IS_FRONT = "select from pg_namespace where nspname = 'leasehold_front'";
const FRONT_ADVICE = 'This is a front. Migrate each of its databases, then run: leasehold front';
const MIGRATION_FILE = /^\d{4}_[a-z0-9_]+\.sql$/;
/** An arbitrary number that all migrators of this schema use. */
const MIGRATE_LOCK_ID = 5_147_301_922;
/**
 * If the arguments or the result of a function change, its old version is renamed with the prefix `retired_` instead of dropped, so that
 * running calls can finish. It is dropped when no such call can be left.
 */
const DROP_RETIRED = `select format('drop function if exists %s', oid::regprocedure) as statement from pg_proc
    where pronamespace = 'leasehold'::regnamespace and starts_with(proname, 'retired_')`;
const CREATE_MIGRATIONS = `create schema if not exists leasehold;
create table leasehold.migrations (id serial primary key, name varchar(255) not null, run_on timestamp not null);`;
const AFTER_ROUTINES = `revoke all on all functions in schema leasehold from public;
select leasehold.apply_grants();
select leasehold.record_generation();`;
/** How long to wait for running calls of old functions. After that, the next migration drops these functions. */
const RETIRED_PATIENCE_MS = 5000;
const RETIRED_POLL_MS = 50;
/** Pause between two attempts to get the lock. No transaction is open meanwhile. */
const LOCK_POLL_MS = 250;

export interface MigrateOptions {
  /** A `postgres://` URL, direct or pooled. Its user must be allowed to create the schema `leasehold`. */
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
  const log = options.log ?? (() => undefined);
  // `pg` would connect to a default database instead.
  if (!options.connectionString)
    throw new Error('migrate needs a connectionString. Is DATABASE_URL set?');
  const client = new pg.Client({
    connectionString: options.connectionString,
    fallback_application_name: 'leasehold migrate',
  });
  // If the connection breaks between two queries, the next query reports it.
  client.on('error', () => undefined);
  try {
    // After a failed login the server may still wait for a password, so the connection is closed then too.
    await client.connect();
    await checkDatabase(client);
    if ((await client.query(IS_FRONT)).rowCount !== 0) {
      throw new Error(FRONT_ADVICE);
    }
    const applied = await withMigrateLock(client, log, (before) =>
      applyNumbered(client, log, before),
    );
    const routines = await withMigrateLock(client, log, () => applyRoutines(client));
    await dropRetired(client, log);
    const tables =
      applied.length === 0 ? 'the tables are up to date' : `applied ${applied.length} migration(s)`;
    log(`${tables}; wrote ${routines} SQL functions`);
    await warnOfSettings(client, log);
    return { applied, routines };
  } finally {
    await client.end();
  }
}

/**
 * Returns all that `migrate` does as one SQL statement, for a migration tool of your own. It installs the schema, or updates it
 * from any earlier version, with the grants. It is safe to repeat, and leaves a newer schema alone.
 *
 * @example await db.query(await migrationSql());
 */
export async function migrationSql(): Promise<string> {
  const names = await migrationNames();
  const execute = (text: string): string =>
    `execute $leasehold_sql$\n${text.trim()}\n$leasehold_sql$;`;
  const steps = names.map(async (name) => {
    const text = await readFile(join(migrationsFolder(), `${name}.sql`), 'utf8');
    return `  if not exists (select from leasehold.migrations where name = '${name}') then
    ${execute(text)}
    insert into leasehold.migrations (name, run_on) values ('${name}', now());
  end if;`;
  });
  return `-- The schema of Leasehold, up to ${names.at(-1)}. Written by: npx leasehold migrate --print
-- One statement installs it, or updates it from any earlier version. After each update of the package, print a new file.
do $leasehold$
declare
  v_checks constant text := current_setting('check_function_bodies');
  v_drop text;
begin
  if current_setting('server_version_num')::int < ${OLDEST_POSTGRES}0000 or current_setting('server_encoding') <> 'UTF8' then
    raise exception 'Leasehold needs Postgres ${OLDEST_POSTGRES} or later, and a database with the encoding UTF8.';
  elsif exists (${IS_FRONT}) then
    raise exception '${FRONT_ADVICE}';
  end if;
  perform pg_advisory_xact_lock(${MIGRATE_LOCK_ID});
  if to_regclass('leasehold.migrations') is null then
    ${execute(CREATE_MIGRATIONS)}
  end if;
  if exists (select from leasehold.migrations where name not in ('${names.join("', '")}')) then
    raise notice 'The schema of Leasehold is newer than this file, so nothing was changed.';
    return;
  end if;
${(await Promise.all(steps)).join('\n')}
  for v_drop in ${DROP_RETIRED}
  loop
    execute v_drop;
  end loop;
  perform set_config('check_function_bodies', 'off', true);
  ${execute([...readRoutineFiles(), AFTER_ROUTINES].join('\n'))}
  perform set_config('check_function_bodies', v_checks, true);
end
$leasehold$;
`;
}

/** Rejects a database that Leasehold cannot live in, before anything changes. */
async function checkDatabase(client: pg.Client): Promise<void> {
  const { rows } = await client.query<DatabaseFacts>(
    `select current_setting('server_version') as version, current_setting('server_encoding') as encoding,
       current_setting('transaction_read_only') = 'on' as is_read_only,
       quote_ident(current_user) as user, quote_ident(current_database()) as database,
       has_database_privilege(current_database(), 'create') as may_create,
       pg_get_userbyid(c.relowner) as owner, pg_has_role(c.relowner, 'usage') as is_owner
     from (values (1)) one
     left join pg_class c on c.relnamespace = to_regnamespace('leasehold') and c.relname = 'migrations'`,
  );
  const problem = rows[0] && findProblem(rows[0]);
  if (problem !== undefined) throw new Error(problem);
}

interface DatabaseFacts {
  readonly version: string;
  readonly encoding: string;
  readonly is_read_only: boolean;
  readonly user: string;
  readonly database: string;
  readonly may_create: boolean;
  /** Both are null before the first migration. */
  readonly owner: string | null;
  readonly is_owner: boolean | null;
}

function findProblem(facts: DatabaseFacts): string | undefined {
  const { version, encoding, user, database } = facts;
  if (Number.parseInt(version, 10) < OLDEST_POSTGRES) {
    return `This database runs Postgres ${version}. Leasehold needs Postgres ${OLDEST_POSTGRES} or later.`;
  }
  if (encoding !== 'UTF8') {
    return `This database has the encoding ${encoding}, which cannot store every payload. Use one that was made like this: create database <name> template template0 encoding 'UTF8';`;
  }
  if (facts.is_read_only) return getRemedy({ sqlState: READ_ONLY });
  if (facts.is_owner === false) {
    return `${user} does not own the tables of Leasehold. Migrate as ${facts.owner}, the owner of the schema.`;
  }
  if (facts.may_create || facts.is_owner) return undefined;
  return `${user} may not create the schema "leasehold". Migrate as another user, or run: grant create on database ${database} to ${user};`;
}

/** The app may connect as another user with other settings, so wrong ones do not fail the migration. */
async function warnOfSettings(client: pg.Client, log: (line: string) => void): Promise<void> {
  try {
    await client.query('select leasehold.schema_version()');
  } catch (error) {
    if (!(error instanceof pg.DatabaseError) || error.code !== WRONG_SETTING) throw error;
    log(`Warning: an app with this DATABASE_URL cannot run jobs. ${error.message}`);
  }
}

/** Does the work in one transaction. The lock makes sure that no other migrator works at the same time. */
async function withMigrateLock<Result>(
  client: pg.Client,
  log: (line: string) => void,
  work: (applied: readonly string[] | undefined) => Promise<Result>,
): Promise<Result> {
  let reportedPid: number | undefined;
  for (;;) {
    await client.query('begin isolation level read committed');
    const { rows } = await client.query<{ locked: boolean }>(
      'select pg_try_advisory_xact_lock($1) as locked',
      [MIGRATE_LOCK_ID],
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
    await pause(LOCK_POLL_MS);
  }
  try {
    await client.query('set local client_min_messages = warning');
    const applied = await appliedNames(client);
    await rejectUnknownMigrations(applied);
    const result = await work(applied);
    await client.query('commit');
    return result;
  } catch (error) {
    await client.query('rollback').catch(() => undefined);
    throw error;
  }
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
       and (l.classid::bigint << 32) + l.objid::bigint = $1
     limit 1`,
    [MIGRATE_LOCK_ID],
  );
  return rows[0];
}

async function rejectUnknownMigrations(applied: readonly string[] = []): Promise<void> {
  const known = await migrationNames();
  const unknown = applied.filter((name) => !known.includes(name));
  if (unknown.length > 0) {
    throw new Error(
      `The database is newer than this code: it has ${unknown.join(', ')}. Deploy a release that contains it, then migrate.`,
    );
  }
}

async function applyNumbered(
  client: pg.Client,
  log: (line: string) => void,
  before: readonly string[] | undefined,
): Promise<readonly string[]> {
  const applied = before ?? (await createMigrationsTable(client));
  const names = await migrationNames();
  const skipped = names.slice(0, applied.length).find((name) => !applied.includes(name));
  if (skipped !== undefined) {
    throw new Error(
      `${skipped} was never applied, but the database already has later migrations. Give it the next free number.`,
    );
  }
  const missing = names.slice(applied.length);
  for (const name of missing) {
    await client.query(await readFile(join(migrationsFolder(), `${name}.sql`), 'utf8'));
    await client.query('insert into leasehold.migrations (name, run_on) values ($1, now())', [
      name,
    ]);
    log(`applied ${name}`);
  }
  return missing;
}

/** Returns the names of all applied migrations. Undefined: the database has no Leasehold tables yet. */
async function appliedNames(client: pg.Client): Promise<readonly string[] | undefined> {
  const { rows: tables } = await client.query<{ exists: boolean }>(
    "select to_regclass('leasehold.migrations') is not null as exists",
  );
  if (tables[0]?.exists !== true) return undefined;
  const { rows } = await client.query<{ name: string }>(
    'select name from leasehold.migrations order by id',
  );
  return rows.map(({ name }) => name);
}

async function createMigrationsTable(client: pg.Client): Promise<readonly string[]> {
  await client.query(CREATE_MIGRATIONS);
  return [];
}

async function applyRoutines(client: pg.Client): Promise<number> {
  // The functions call each other. So Postgres must check their bodies only when they run, where it can.
  await client.query('set local check_function_bodies = off');
  for (const drop of await retiredRoutines(client)) await client.query(drop);
  for (const text of readRoutineFiles()) await client.query(text);
  await client.query(AFTER_ROUTINES);
  return readRoutines().size;
}

/** Returns the statements that drop the renamed old functions. */
async function retiredRoutines(client: pg.Client): Promise<string[]> {
  const { rows } = await client.query<{ statement: string }>(DROP_RETIRED);
  return rows.map(({ statement }) => statement);
}

/** Waits for running calls of old functions, and then drops them. Sessions that it cannot inspect count as such calls. */
async function dropRetired(client: pg.Client, log: (line: string) => void): Promise<void> {
  const drops = await retiredRoutines(client);
  if (drops.length === 0) return;
  const exchanged = await client.query<{ at: string }>('select clock_timestamp()::text as at');
  const until = performance.now() + RETIRED_PATIENCE_MS;
  for (;;) {
    const { rowCount } = await client.query(
      `select from pg_stat_activity
       where datname = current_database() and pid <> pg_backend_pid() and coalesce(backend_type, 'client backend') = 'client backend'
         and (xact_start <= $1::timestamptz or state is null)
       limit 1`,
      [exchanged.rows[0]?.at],
    );
    if (rowCount === 0) break;
    if (performance.now() > until) return;
    await pause(RETIRED_POLL_MS);
  }
  await withMigrateLock(client, log, () => client.query(drops.join('; ')));
}

/** Returns the names of all migrations of this code, in order. */
async function migrationNames(): Promise<readonly string[]> {
  const files = await readdir(migrationsFolder());
  return files
    .filter((file) => MIGRATION_FILE.test(file))
    .map((file) => parse(file).name)
    .toSorted();
}
