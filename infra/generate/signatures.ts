/** Reads the signatures of all routines that are granted to a role from the database catalog. */
import type pg from 'pg';

/** A routine's signature, as described by `pg_proc`. */
export interface Signature {
  readonly name: string;
  readonly parameters: readonly {
    readonly name: string;
    readonly type: string;
    readonly default: string | null;
  }[];
  /** The names and types of the result columns, or null if the routine returns a single value of `type`. */
  readonly columns: string | null;
  readonly type: string;
}

const SIGNATURES = `
  select
    p.proname as name, coalesce(args.parameters, '[]') as parameters, coalesce(args.columns, composite.columns) as columns,
    format_type(p.prorettype, null) as type
  from pg_proc p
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
  where p.pronamespace = 'leasehold'::regnamespace and obj_description(p.oid, 'pg_proc') ~ 'roles: ' and not starts_with(p.proname, 'retired_')
  order by p.proname, pg_get_function_identity_arguments(p.oid) collate "C"`;

/** Returns the routines in a migrated database that at least one role may call, sorted by name. */
export async function readSignatures(client: Pick<pg.Pool, 'query'>): Promise<Signature[]> {
  return (await client.query<Signature>(SIGNATURES)).rows;
}
