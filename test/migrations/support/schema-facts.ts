import type pg from 'pg';

/** Returns one line for each function, relation, column, constraint, index, trigger and migration, with rights and comments. */
export async function describeSchema(pool: pg.Pool): Promise<string[]> {
  const { rows } = await pool.query<{ fact: string }>(`
    select concat_ws(' ', oid::regprocedure, md5(pg_get_functiondef(oid)), proacl, obj_description(oid, 'pg_proc')) as fact
      from pg_proc where pronamespace = 'leasehold'::regnamespace
    union all select concat_ws(' ', nspname, nspacl) from pg_namespace where nspname = 'leasehold'
    union all select concat_ws(' ', relname, relkind, relacl, reloptions) from pg_class where relnamespace = 'leasehold'::regnamespace
    union all select concat_ws(' ', table_name, column_name, udt_name, is_nullable, column_default)
      from information_schema.columns where table_schema = 'leasehold'
    union all select concat_ws(' ', conname, pg_get_constraintdef(oid)) from pg_constraint where connamespace = 'leasehold'::regnamespace
    union all select indexdef from pg_indexes where schemaname = 'leasehold'
    union all select pg_get_triggerdef(oid) from pg_trigger where not tgisinternal
    union all select name from leasehold.migrations
    order by 1`);
  return rows.map(({ fact }) => fact);
}
