/** Reads the routines of a database from its catalogue, and the SQL of the shard router from its files. */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type pg from 'pg';

import { ROOT } from '../dev/state-folder.ts';

/** A routine of a database, as `pg_proc` describes it. */
export interface Signature {
  readonly schema: string;
  readonly name: string;
  /** Whether one of the roles may run it. */
  readonly isPublic: boolean;
  readonly isReadOnly: boolean;
  readonly parameters: readonly {
    readonly name: string;
    readonly type: string;
    readonly default: string | null;
  }[];
  /** Names and types of its result columns. Null: it returns a plain value of `type`. */
  readonly columns: string | null;
  readonly type: string;
  readonly isSet: boolean;
}

const SIGNATURES = `
  select
    n.nspname as schema, p.proname as name, p.provolatile <> 'v' as "isReadOnly",
    n.nspname = 'leasehold' and (obj_description(p.oid, 'pg_proc') ~ 'roles: ') is true as "isPublic",
    coalesce(args.parameters, '[]') as parameters, coalesce(args.columns, composite.columns) as columns,
    format_type(p.prorettype, null) as type, p.proretset as "isSet"
  from pg_proc p
  join pg_namespace n on n.oid = p.pronamespace
  cross join lateral (
    select
      json_agg(
        json_build_object('name', a.name, 'type', format_type(a.type, null), 'default', pg_get_function_arg_default(p.oid, a.ord::int))
        order by a.ord
      ) filter (where coalesce(a.mode, 'i') = 'i'),
      string_agg(format('%I %s', a.name, a.type::regtype), ', ' order by a.ord) filter (where a.mode in ('o', 't'))
    from unnest(p.proargnames, coalesce(p.proallargtypes, p.proargtypes::oid[]), p.proargmodes) with ordinality a (name, type, mode, ord)
  ) args (parameters, columns)
  cross join lateral (
    select string_agg(format('%I %s', a.attname, a.atttypid::regtype), ', ' order by a.attnum)
    from pg_type t
    join pg_attribute a on a.attrelid = t.typrelid and a.attnum > 0 and not a.attisdropped
    where t.oid = p.prorettype
  ) composite (columns)
  where n.nspname in ('leasehold', 'leasehold_shard') and not starts_with(p.proname, 'retired_')
  order by p.proname, pg_get_function_identity_arguments(p.oid) collate "C"`;

/** Reads the routines of a migrated database, with those that a shard router adds to it. Changes nothing. */
export async function readSignatures(client: pg.ClientBase): Promise<Signature[]> {
  await client.query('begin');
  try {
    await client.query(readSqlFolder('shard'));
    return (await client.query<Signature>(SIGNATURES)).rows;
  } finally {
    await client.query('rollback');
  }
}

/** The type of one result row at the shard router. */
export function rowType({ name, columns, type }: Signature): string {
  if (columns !== null) return `leasehold_proxy.${name}`;
  return type === 'void' ? 'text' : type;
}

/** The arguments that pass all parameters on, after `first`. */
export function listArguments({ parameters }: Signature, ...first: string[]): string {
  return [...first, ...parameters.map(({ name }) => name)].join(', ');
}

const SQL = join(ROOT, 'infra/router/sql');

/** Reads one file of `infra/router/sql/`. */
export function readSqlFile(path: string): string {
  return readFileSync(join(SQL, path), 'utf8');
}

/** Reads all SQL for the router, or all SQL for a shard. */
export function readSqlFolder(folder: 'router' | 'shard'): string {
  return readdirSync(join(SQL, folder))
    .toSorted()
    .map((file) => readSqlFile(`${folder}/${file}`))
    .join('\n');
}
