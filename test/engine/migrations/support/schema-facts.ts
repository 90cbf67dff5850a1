import type pg from 'pg';
import { inSchema } from '../../../../shared/database/in-schema.ts';
import { IS_SHIPPED } from '../../../support/sql/state-checks.ts';

/**
 * Returns one line for each function, relation, column, constraint, index, trigger and migration, with rights and comments.
 * It leaves out the order of a table's columns, and the constraints and the trigger that only a
 * test's database has.
 */
export async function describeSchema(pool: pg.Pool, schema?: string): Promise<string[]> {
  const { rows } = await pool.query<{ fact: string }>(
    inSchema(
      `
    select concat_ws(' ', oid::regprocedure, md5(pg_get_functiondef(oid)), proacl, obj_description(oid, 'pg_proc')) as fact
      from pg_proc where pronamespace = 'leasehold'::regnamespace
    union all select concat_ws(' ', nspname, nspacl) from pg_namespace where nspname = 'leasehold'
    union all select concat_ws(' ', relname, relkind, relacl, reloptions) from pg_class where relnamespace = 'leasehold'::regnamespace
    union all select concat_ws(' ', c.relname, a.attname, format_type(a.atttypid, a.atttypmod), a.attnotnull, a.attcollation::regcollation,
        a.attidentity, a.attstorage, a.attacl,
        -- Postgres 18.7 stamps each column with an option whose value differs in each database.
        (select array_agg(o) from unnest(a.attoptions) o where not starts_with(o, 'pg_attver=')),
        pg_get_expr(d.adbin, d.adrelid),
        case when c.relkind <> 'r' then row_number() over (partition by c.oid order by a.attnum) end)
      from pg_class c join pg_attribute a on a.attrelid = c.oid left join pg_attrdef d on (d.adrelid, d.adnum) = (c.oid, a.attnum)
      where c.relnamespace = 'leasehold'::regnamespace and a.attnum > 0 and not a.attisdropped
    union all select concat_ws(' ', viewname, definition) from pg_views where schemaname = 'leasehold' and viewname <> 'applied_migrations'
    union all select concat_ws(' ', sequencename, data_type, increment_by, max_value, cache_size) from pg_sequences where schemaname = 'leasehold'
    union all select concat_ws(' ', conname, pg_get_constraintdef(oid, true)) from pg_constraint where connamespace = 'leasehold'::regnamespace and ${IS_SHIPPED}
    union all select indexdef from pg_indexes where schemaname = 'leasehold'
    union all select pg_get_triggerdef(oid) from pg_trigger
      where not tgisinternal and tgfoid::regproc::text not like 'test_audit.%'
        and tgrelid in (select oid from pg_class where relnamespace = 'leasehold'::regnamespace)
    union all select name from leasehold.migrations
    order by 1`,
      schema,
    ),
  );
  return rows.map(({ fact }) => fact);
}

/** Returns a text that changes with each write to the functions, relations and migrations, also one of the same values. */
export async function rowVersions(pool: pg.Pool): Promise<string | undefined> {
  const { rows } = await pool.query<{ hash: string }>(`
    select md5(string_agg(id, ' ' order by id)) as hash from (
      select xmin::text from pg_proc where pronamespace = 'leasehold'::regnamespace
      union all select xmin::text from pg_class where relnamespace = 'leasehold'::regnamespace
      union all select xmin::text from pg_namespace where nspname = 'leasehold'
      union all select xmin::text from leasehold.migrations
    ) versions (id)`);
  return rows[0]?.hash;
}

/** Lets an autovacuum of the jobs begin soon, and take as long as one of a huge table. */
export const SLOW_AUTOVACUUM = `alter table leasehold.jobs set (autovacuum_vacuum_cost_delay = 100, autovacuum_vacuum_cost_limit = 1,
  autovacuum_vacuum_insert_threshold = 1, autovacuum_vacuum_insert_scale_factor = 0)`;
/** Has a row while it runs. */
export const AUTOVACUUM = `select from pg_stat_progress_vacuum where datname = current_database() and relid = 'leasehold.jobs'::regclass`;
