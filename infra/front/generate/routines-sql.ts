import pg from 'pg';

import { readRoutines } from '../../routines.ts';
import { ROUTES } from '../routes.ts';
import { LAYERS, rowType } from './layers.ts';
import type { Route } from './route-kinds.ts';
import type { Signature } from './signatures.ts';
import { readSqlFile, readSqlFolder } from './sql-files.ts';

const SCHEMAS = ['leasehold', 'leasehold_front', ...Object.keys(LAYERS)];
/** Internal routines that read no table, and that the front needs itself. */
const HELPERS = ['apply_grants', 'is_served', 'iso', 'job_id_time', 'nearest_name'];

/**
 * Writes the tables, functions and rights of a front.
 *
 * @throws if a public routine has no route, or a route has no routine
 */
export function routinesSql(routines: readonly Signature[]): string {
  checkRoutes(routines);
  let functions = readSqlFolder('front');
  for (const routine of routines) {
    const route = ROUTES[routine.name];
    if (typeof route === 'function') functions += `\n${publicFunction(routine, route)}\n`;
  }
  for (const [name, text] of readRoutines()) {
    if (HELPERS.includes(name) || ROUTES[name] === 'local') functions += `\n${text}`;
  }
  const calledIn = (schema: string): Signature[] =>
    routines.filter(({ name }) => functions.includes(`${schema}.${name}(`));
  for (const [schema, write] of Object.entries(LAYERS)) {
    functions = [...calledIn(schema).map((routine) => write(routine)), functions].join('\n\n');
  }
  const typed = routines.filter(
    ({ name }) => name in ROUTES || functions.includes(`_proxy.${name}(`),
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
    `select leasehold_front.renew_signatures(${pg.escapeLiteral(JSON.stringify(signatures))});`,
    functions,
    `revoke all on all functions in schema ${SCHEMAS.join(', ')} from public;`,
    'select leasehold.apply_grants();',
  ].join('\n');
}

function checkRoutes(routines: readonly Signature[]): void {
  const problems = [
    ...routines
      .filter(({ name, isPublic }) => isPublic && !(name in ROUTES))
      .map(({ name }) => `the routine ${name} has no route`),
    ...Object.keys(ROUTES)
      .filter((route) => !routines.some(({ name }) => name === route))
      .map((route) => `the route ${route} has no routine`),
  ];
  if (problems.length > 0) {
    throw new Error(
      `The databases do not match this version of Leasehold: ${problems.join(', ')}. Run "leasehold migrate" of this version on each database.`,
    );
  }
}

/** It runs with the rights of the front's owner, because only the owner may connect to the databases. */
function publicFunction(routine: Signature, route: Route): string {
  const parameters = routine.parameters.map(
    ({ name, type, default: value }) =>
      `${name} ${type}${value === null ? '' : ` default ${value}`}`,
  );
  // Times travel as text. In the caller's style, the database could take the day for the month.
  const style = routine.parameters.some(({ type }) => type.startsWith('timestamp')) ? ' set datestyle = iso' : '';
  const result = routine.type === 'void' ? 'void' : rowType(routine);
  return `create or replace function leasehold.${routine.name}(${parameters.join(', ')})
returns ${routine.isSet ? 'setof ' : ''}${result} language plpgsql${style}
security definer set search_path = pg_catalog, pg_temp set jit = off set enable_seqscan = off set client_min_messages = error as $$
begin
${route(routine)}
end $$;`;
}
