/**
 * The shard router makes several databases, its shards, look like one. The shard key is the queue.
 *
 * The router is a Postgres of its own with PL/Proxy, and stores no jobs. For each public routine, it has a function with the
 * same name and parameters, which calls the shard of the queue. So apps connect to it as to any database of Leasehold. A queue
 * lives in the shard "home", unless the table `placements` names another.
 *
 * `leasehold router` runs `setUpRouter`. It checks the addresses, prepares each shard, and writes the router's functions:
 * - `signatures.ts` reads the routines of a shard, `routes.ts` says where each runs, and `generate.ts` writes the functions.
 * - `sql/router/` has the router's own helpers, and `sql/shard/` those that each shard gets.
 * - `guard.ts` makes a shard reject writes to a queue that is moving, or that lives elsewhere.
 *
 * `move/move-queues.ts` moves queues between shards while they run. docs/internals/sharding.md gives the reasons.
 */
import { randomBytes } from 'node:crypto';
import type pg from 'pg';

import { errorCode } from '../cli/errors.ts';
import { hasTable, selectValue, withClient } from './addresses.ts';
import type { Addresses } from './addresses.ts';
import { routinesSql, serversSql } from './generate.ts';
import { guardSql } from './guard.ts';
import { readSignatures, readSqlFile, readSqlFolder } from './signatures.ts';
import { reachProblem } from './status.ts';

/** Shorter than the time-out of the driver's first try. */
const DEFAULT_TIMEOUT_SECONDS = 15;
const INVALID_FUNCTION_DEFINITION = '42P13';
const INSUFFICIENT_PRIVILEGE = '42501';

interface RouterOptions extends Addresses {
  /** The databases of queues that do not exist yet. A queue that has a placement keeps it. */
  readonly place?: Readonly<Record<string, string>>;
  /** How long the shard router waits for the response of a database. */
  readonly timeoutSeconds?: number | undefined;
}

/**
 * Creates or updates a shard router, and prepares its migrated shards. It is idempotent, and keeps existing placements.
 *
 * @example await setUpRouter({ router, databases: { home, second } });
 */
export async function setUpRouter(options: RouterOptions): Promise<void> {
  const databases = Object.entries(options.databases);
  await withClient(options.router, async (router) => {
    await router.query(
      `begin; set local statement_timeout = 0; select pg_advisory_xact_lock(hashtext('leasehold router'))`,
    );
    const known = await checkRouter(router, Object.keys(options.databases));
    await replaceFunctions(router, await routerSql(options, known));
    const placed = await placeQueues(router, options.place ?? {});
    for (const [name, url] of databases) {
      await withClient(url, async (client) => {
        // Again, because two variables may name the same database.
        await checkShard(client, name, known);
        await prepareShard(client, name, placed);
        await createLogin(router, client, name);
      });
    }
    await restorePlacements(router, options.databases);
    await router.query(`set local statement_timeout = '30s'`);
    for (const [name] of databases) {
      const problem = await reachProblem(router, name);
      if (problem !== null)
        throw new Error(`The shard router cannot reach the database "${name}": ${problem}`);
    }
    await router.query('commit');
  });
}

/**
 * Writes the SQL of the shard router from the routines of its databases. It has no passwords. Changes nothing.
 *
 * @param known the databases that the shard router has already
 */
export async function routerSql(
  { databases, timeoutSeconds = DEFAULT_TIMEOUT_SECONDS }: RouterOptions,
  known: readonly string[] = [],
): Promise<string> {
  const texts = new Set<string>();
  for (const [name, url] of Object.entries(databases)) {
    await withClient(url, async (client) => {
      await checkShard(client, name, known);
      texts.add(routinesSql(await readSignatures(client)));
    });
  }
  if (texts.size > 1) {
    throw new Error(
      'The databases have different versions. Run "leasehold migrate" on each of them.',
    );
  }
  return [
    'create extension if not exists plproxy;',
    ...texts,
    serversSql(databases, timeoutSeconds),
  ].join('\n');
}

/** Drops the helpers of the shard router only if an update has changed a signature, because dropping can fail running calls. */
async function replaceFunctions(router: pg.Client, sql: string): Promise<void> {
  try {
    await router.query(`savepoint unchanged; ${sql}`);
  } catch (error) {
    if (errorCode(error) !== INVALID_FUNCTION_DEFINITION) throw error;
    await router.query(`rollback to unchanged;
      do $$ begin
        execute (select 'drop function ' || string_agg(oid::regprocedure::text, ', ')
          from pg_proc where pronamespace = 'leasehold_router'::regnamespace);
      end $$;
      ${sql}`);
  }
}

type Placement = { readonly queue: string; readonly database: string };

async function placeQueues(router: pg.Client, place: RouterOptions['place']): Promise<Placement[]> {
  const { rows } = await router.query<Placement>(
    `insert into leasehold_router.placements select * from json_each_text($1)
     on conflict do nothing returning queue, database`,
    [place],
  );
  return rows;
}

/** Reads the placements from the shards. Otherwise a router that replaces a lost one would look for all queues in "home". */
async function restorePlacements(
  router: pg.Client,
  databases: Addresses['databases'],
): Promise<void> {
  let leftHome: string[] = [];
  for (const [name, url] of Object.entries(databases)) {
    const { rows } = await withClient(url, (client) =>
      client.query<{ name: string }>(
        `select name from leasehold_guard.queues where state ${name === 'home' ? '=' : '<>'} 'away'`,
      ),
    );
    const queues = rows.map((row) => row.name);
    if (name === 'home') leftHome = queues;
    else await placeQueues(router, Object.fromEntries(queues.map((queue) => [queue, name])));
  }
  const { rows: lost } = await router.query<{ queue: string }>(
    'select unnest($1::text[]) as queue except select queue from leasehold_router.placements',
    [leftHome],
  );
  if (lost[0] !== undefined) {
    throw new Error(
      `The queue "${lost[0].queue}" lives in none of these databases. Add DATABASE_URL_<NAME> for its database.`,
    );
  }
}

async function prepareShard(
  client: pg.Client,
  name: string,
  placed: readonly Placement[],
): Promise<void> {
  await client.query(`${readSqlFolder('shard')}
    ${name === 'home' ? '' : readSqlFile('no-outbox.sql')}
    revoke all on all functions in schema leasehold_shard from public;
    comment on schema leasehold_shard is ${client.escapeLiteral(name)};`);
  await client.query(guardSql(name));
  await client.query('select leasehold.apply_grants()');
  for (const { queue, database } of placed) {
    const state = database === name ? 'here' : 'away';
    await client.query('select leasehold_guard.set_state($1, $2)', [[queue], state]);
  }
}

/**
 * Creates the role with which the router signs in to this shard, and which can run only the routines that the router calls.
 * Each router has its own role and keeps its password, so neither another run nor another router can lock it out.
 */
async function createLogin(router: pg.Client, client: pg.Client, name: string): Promise<void> {
  const { rows } = await router.query<{ role: string; password: string | null }>(
    `select role, (
       select o.option_value from pg_user_mappings m, pg_options_to_table(m.umoptions) o
       where m.srvname = leasehold_router.server_of($1) and 'user=' || role = any (m.umoptions) and o.option_name = 'password'
     ) as password
     from pg_control_system() s, pg_database d,
       concat('leasehold_router_', to_hex(hashtextextended(concat_ws(' ', s.system_identifier, d.oid, $1::text), 0))) role
     where d.datname = current_database()`,
    [name],
  );
  const { role, password: known } = rows[0] as (typeof rows)[number];
  const password = known ?? randomBytes(32).toString('base64url');
  const exists = await client.query('select from pg_roles where rolname = $1', [role]);
  try {
    await client.query(`
      ${exists.rows.length === 0 ? 'create' : 'alter'} role ${role} login password ${client.escapeLiteral(password)};
      select leasehold.grant_role('service', '${role}');
      grant connect on database ${client.escapeIdentifier(client.database ?? '')} to ${role};
      grant usage on schema leasehold_shard to ${role};
      grant execute on all functions in schema leasehold_shard to ${role};`);
  } catch (error) {
    if (errorCode(error) !== INSUFFICIENT_PRIVILEGE) throw error;
    const user = client.escapeIdentifier(client.user ?? '');
    throw new Error(
      `The shard router needs a role of its own in the database "${name}", and ${user} may not create it. As a superuser, run: alter role ${user} createrole;`,
      { cause: error },
    );
  }
  await router.query('select leasehold_router.put_password($1, $2, $3)', [name, role, password]);
}

/**
 * Checks that this database can be the shard router of the named ones.
 *
 * @returns the names of the databases that it has already
 */
async function checkRouter(router: pg.Client, names: readonly string[]): Promise<string[]> {
  if (await hasTable(router, 'leasehold.jobs')) {
    throw new Error(
      'DATABASE_URL names a database with the tables of Leasehold. Set DATABASE_URL_HOME to that one, and DATABASE_URL to an empty database for the shard router.',
    );
  }
  if (
    !(await selectValue(router, `select true from pg_available_extensions where name = 'plproxy'`))
  ) {
    throw new Error(
      'The server of the shard router lacks PL/Proxy. On Debian, install postgresql-<version>-plproxy.',
    );
  }
  if (!(await hasTable(router, 'leasehold_router.databases'))) return [];
  const { rows } = await router.query<{ name: string }>(
    'select name from leasehold_router.databases',
  );
  const known = rows.map(({ name }) => name);
  const missing = known.find((name) => !names.includes(name));
  if (missing !== undefined) {
    throw new Error(
      `The shard router also has the database "${missing}". Set ${variableName(missing)}.`,
    );
  }
  return known;
}

/** Rejects a wrong address, which would hide queues and their jobs. */
async function checkShard(
  client: pg.Client,
  name: string,
  known: readonly string[],
): Promise<void> {
  const variable = variableName(name);
  if (!(await hasTable(client, 'leasehold.jobs'))) {
    throw new Error(
      `The database "${name}" has no tables of Leasehold. Run "leasehold migrate" with DATABASE_URL set to its address.`,
    );
  }
  const ownName = await selectValue(
    client,
    `obj_description(to_regnamespace('leasehold_shard'), 'pg_namespace')`,
  );
  if (ownName === name) return;
  if (ownName !== undefined)
    throw new Error(
      `${variable} names the database "${ownName}". Correct the address, or call the variable ${variableName(ownName)}.`,
    );
  if (known.includes(name)) {
    throw new Error(
      `${variable} names another database than before. Give a new database a new name.`,
    );
  }
  const queue = await selectValue(client, 'select min(name) from leasehold.queues');
  if (name !== 'home' && queue !== undefined) {
    throw new Error(
      `The database "${name}" has the queue "${queue}". Only the home database may have queues when you add it.`,
    );
  }
}

function variableName(name: string): string {
  return `DATABASE_URL_${name.toUpperCase()}`;
}
