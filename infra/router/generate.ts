/**
 * Writes the SQL of a shard router. For each public routine, the router has a function of the same name, whose body comes
 * from the routine's route (`routes.ts`). That body calls the shards in one of four ways. Each way is a schema:
 *
 * - `leasehold_proxy.claim(database, …)` is the bare call by PL/Proxy.
 * - `leasehold_one.claim(database, …)` also handles errors. It returns the rows as an array.
 * - `leasehold_queue.claim(queue, …)` calls the shard of a queue, and follows a move. A null queue means home.
 * - `leasehold_all.claim(…)` calls each shard (scatter-gather). For one that is down, it returns one row with `is_left_out`.
 */
import pg from 'pg';

import {
  readPublicRoutines,
  readRoutines,
} from '../../functions/platforms/node/migrations/routines.ts';
import type { RoutineAccess } from '../../functions/platforms/node/migrations/routines.ts';
import type { Addresses } from './addresses.ts';
import { LOCAL, writeRoute } from './routes.ts';
import { listArguments, readSqlFile, readSqlFolder, rowType } from './signatures.ts';
import type { Signature } from './signatures.ts';

/** By schema. A layer calls only layers that come later here. */
const LAYERS = {
  leasehold_all: allDatabases,
  leasehold_queue: databaseOfQueue,
  leasehold_one: oneDatabase,
  leasehold_proxy: proxy,
};

const SCHEMAS = ['leasehold', 'leasehold_router', ...Object.keys(LAYERS)];
/** Internal routines that read no table, and that the shard router needs itself. */
const HELPERS = [
  'apply_grants',
  'begin_grant',
  'caller_has',
  'clear_grants',
  'grant_role',
  'revoke_role',
  'role_grants',
  'role_holders',
  'is_served',
  'iso',
  'job_id_time',
  'nearest_name',
  'worst_first',
];

/**
 * Writes the tables, functions and rights of a shard router.
 *
 * @throws if a public routine has no route, or a route has no routine
 */
export function routinesSql(routines: readonly Signature[]): string {
  const wanted = readPublicRoutines();
  checkRoutines(routines, [...wanted.keys()]);
  let functions = readSqlFolder('router');
  for (const routine of routines) {
    const access = wanted.get(routine.name);
    if (access !== undefined && access.route !== LOCAL)
      functions += `\n${publicFunction(routine, access)}\n`;
  }
  for (const [name, text] of readRoutines()) {
    if (HELPERS.includes(name) || wanted.get(name)?.route === LOCAL) functions += `\n${text}`;
  }
  const calledIn = (schema: string): Signature[] =>
    routines.filter(({ name }) => functions.includes(`${schema}.${name}(`));
  for (const [schema, write] of Object.entries(LAYERS)) {
    functions = [...calledIn(schema).map((routine) => write(routine)), functions].join('\n\n');
  }
  const typed = routines.filter(
    ({ name }) => wanted.has(name) || functions.includes(`_proxy.${name}(`),
  );
  // Routines of one name share their route and their row type.
  const signatures: Record<string, object[]> = {};
  for (const { name, parameters, columns, type, isSet } of typed) {
    (signatures[name] ??= []).push({ parameters, columns, type, isSet });
  }
  return [
    'set local check_function_bodies = off;',
    ...SCHEMAS.map((schema) => `create schema if not exists ${schema};`),
    readSqlFile('tables.sql'),
    `do $$ begin if to_regproc('leasehold.clear_grants') is not null then perform leasehold.clear_grants(); end if; end $$;`,
    `select leasehold_router.renew_signatures(${pg.escapeLiteral(JSON.stringify(signatures))});`,
    functions,
    `revoke all on all functions in schema ${SCHEMAS.join(', ')} from public;`,
    'select leasehold.apply_grants();',
  ].join('\n');
}

function checkRoutines(routines: readonly Signature[], wanted: readonly string[]): void {
  const problems = [
    ...routines
      .filter(({ name, isPublic }) => isPublic && !wanted.includes(name))
      .map(({ name }) => `the routine ${name} has no route`),
    ...wanted
      .filter((route) => !routines.some(({ name }) => name === route))
      .map((route) => `the route ${route} has no routine`),
  ];
  if (problems.length > 0) {
    throw new Error(
      `The databases do not match this version of Leasehold: ${problems.join(', ')}. Run "leasehold migrate" of this version on each database.`,
    );
  }
}

/** It runs with the rights of the shard router's owner, because only the owner may connect to the databases. */
function publicFunction(routine: Signature, { roles, route }: RoutineAccess): string {
  const parameters = routine.parameters.map(
    ({ name, type, default: value }) =>
      `${name} ${type}${value === null ? '' : ` default ${value}`}`,
  );
  // Times travel as text. In the caller's style, the database could take the day for the month.
  const style = routine.parameters.some(({ type }) => type.startsWith('timestamp'))
    ? ' set datestyle = iso'
    : '';
  const result = routine.type === 'void' ? 'void' : rowType(routine);
  return `create or replace function leasehold.${routine.name}(${parameters.join(', ')})
returns ${routine.isSet ? 'setof ' : ''}${result} language plpgsql${style}
security definer set search_path = pg_catalog, pg_temp set jit = off set enable_seqscan = off set client_min_messages = error as $$
begin
${writeRoute(route, routine)}
end $$;
comment on function leasehold.${routine.name}(${routine.parameters.map(({ type }) => type).join(', ')}) is 'roles: ${roles.join(', ')}';`;
}

function head(schema: string, routine: Signature, ...first: string[]): string {
  const parameters = [...first, ...routine.parameters.map(({ name, type }) => `${name} ${type}`)];
  return `create or replace function ${schema}.${routine.name}(${parameters.join(', ')})`;
}

function allDatabases(routine: Signature): string {
  // A read is repeated if a queue has moved meanwhile, because it may have missed the queue in both databases.
  const isDone = routine.isReadOnly ? 'v_placements = leasehold_router.placements_hash()' : 'true';
  return `${head('leasehold_all', routine)}
returns table (database text, response ${rowType(routine)}, is_left_out boolean) language plpgsql as $$
declare
  v_databases constant text[] := array(select d.name from leasehold_router.databases d order by d.name);
  v_placements text;
  v_rows ${rowType(routine)}[];
  v_from text[];
  v_left_out text[];
begin
  loop
    select leasehold_router.placements_hash(), '{}', '{}', '{}' into v_placements, v_rows, v_from, v_left_out;
    foreach database in array v_databases loop
      begin
        perform leasehold_router.reject_if_hanging(database);
        v_rows := v_rows || leasehold_one.${routine.name}(${listArguments(routine, 'database')});
        v_from := v_from || array_fill(database, array[cardinality(v_rows) - cardinality(v_from)]);
      exception
        when sqlstate '08LH1' then v_left_out := v_left_out || database;
        when sqlstate 'LH0M1' then perform leasehold_router.poll_again_soon();
      end;
    end loop;
    exit when ${isDone};
  end loop;
  if v_left_out = v_databases then
    perform leasehold_router.raise_unavailable(v_left_out[1]);
  end if;
  return query select unnest(v_from), unnest(v_rows), false;
  return query select unnest(v_left_out), null::${rowType(routine)}, true;
end $$;`;
}

function databaseOfQueue(routine: Signature): string {
  return `${head('leasehold_queue', routine, 'at_queue text')}
returns ${rowType(routine)}[] language plpgsql as $$
declare
  v_database text;
begin
  loop
    -- This read locks the table until the call ends. A move waits for that before it deletes the old rows.
    v_database := leasehold_router.database_of(at_queue);
    begin
      return leasehold_one.${routine.name}(${listArguments(routine, 'v_database')});
    exception when sqlstate 'LH0M1' then
      perform leasehold_router.wait_for_move(at_queue, v_database);
    end;
  end loop;
end $$;`;
}

function oneDatabase(routine: Signature): string {
  return `${head('leasehold_one', routine, 'at_database text')}
returns ${rowType(routine)}[] language plpgsql as $$
declare
  v_began constant timestamptz := clock_timestamp();
  v_rows ${rowType(routine)}[];
  v_hint text;
  -- The database sees only the router's login: see leasehold.caller_has.
  v_lacks constant text := case when leasehold.caller_has('service') then '' when leasehold.caller_has('operator') then 'service' else 'service operator' end;
  -- An assignment is cheaper than "perform", which runs a whole query.
  v_unused text := leasehold_router.admit_call(at_database);
begin
  for v_try in 1 .. 2 loop
    begin
      v_rows := array(select leasehold_proxy.${routine.name}(${listArguments(routine, 'at_database', 'v_lacks')}));
      exit;
    exception when others or query_canceled then
      get stacked diagnostics v_hint = pg_exception_hint;
      perform leasehold_router.handle_error(at_database, v_began, v_try = 1, sqlstate, sqlerrm, v_hint);
    end;
  end loop;
  v_unused := leasehold_router.set_hanging(at_database, null);
  return v_rows;
end $$;`;
}

function proxy(routine: Signature): string {
  // The condition needs no row, so Postgres evaluates it before the call.
  // The columns go by name, so that the call still works after a migration has added a column. Quotes hide a name from PL/Proxy.
  const columns = routine.columns?.replaceAll(/"?(\w+)"? [^,]+/g, '"$1"') ?? '*';
  return `${head('leasehold_proxy', routine, 'at_database text', 'at_lacks text')}
returns setof ${rowType(routine)} language plproxy as $$
  cluster leasehold_router.server_of(at_database);
  run on 0;
  select ${columns} from ${routine.schema}.${routine.name}(${listArguments(routine)})
  where (select set_config('leasehold.caller_lacks', at_lacks, true)) is not null;
$$;`;
}

/** Ends a connection within about 5 seconds when its host has vanished. */
const KEEPALIVE = { keepalives_idle: '2', keepalives_interval: '1', tcp_user_timeout: '5000' };
/** The options of a connection string that the shard router passes on. None of them is a secret. */
const PASSED_ON = /^(?:host|port|options|channel_binding|ssl(?:mode|rootcert|cert|key))$/;

/** Writes how the shard router reaches its databases, without users and passwords. */
export function serversSql(databases: Addresses['databases'], timeoutSeconds: number): string {
  const servers = Object.entries(databases).map(([name, url]) => {
    const values = [name, connectionInfo(url)].map((text) => pg.escapeLiteral(text));
    return `select leasehold_router.put_database(${values.join(', ')});`;
  });
  return `${servers.join('\n')}
-- PL/Proxy has no time-out that works while a database is silent.
do $$ begin
  execute format('alter database %I set statement_timeout = %L', current_database(), '${timeoutSeconds}s');
end $$;
-- The same limit, which a caller cannot change.
create or replace function leasehold_router.time_out() returns interval language sql stable return interval '${timeoutSeconds}s';
revoke all on function leasehold_router.time_out from public;`;
}

/** The address of a database as the shard router stores it. */
export function connectionInfo(url: string): string {
  const { hostname, port, pathname, searchParams } = new URL(url);
  return Object.entries({
    host: decodeURIComponent(hostname).replaceAll(/[[\]]/g, ''),
    port: port || '5432',
    dbname: decodeURIComponent(pathname.slice(1)),
    application_name: 'leasehold proxy',
    ...KEEPALIVE,
    ...Object.fromEntries([...searchParams].filter(([key]) => PASSED_ON.test(key))),
  })
    .map(([key, value]) => `${key}='${value.replaceAll(/['\\]/g, '\\$&')}'`)
    .join(' ');
}
