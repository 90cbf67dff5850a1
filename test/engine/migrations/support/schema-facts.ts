import type pg from 'pg';
import { IS_SHIPPED } from '../../../support/sql/state-checks.ts';

/**
 * Returns one line for each function, relation, column, constraint, index, trigger and migration, with rights and comments.
 * It leaves out the constraints and the trigger that only a test's database has.
 */
export async function describeSchema(pool: pg.Pool): Promise<string[]> {
  const { rows } = await pool.query<{ fact: string }>(`
    select concat_ws(' ', oid::regprocedure, md5(pg_get_functiondef(oid)), proacl, obj_description(oid, 'pg_proc')) as fact
      from pg_proc where pronamespace = 'leasehold'::regnamespace
    union all select concat_ws(' ', nspname, nspacl) from pg_namespace where nspname = 'leasehold'
    union all select concat_ws(' ', relname, relkind, relacl, reloptions) from pg_class where relnamespace = 'leasehold'::regnamespace
    union all select concat_ws(' ', table_name, column_name, udt_name, is_nullable, column_default)
      from information_schema.columns where table_schema = 'leasehold'
    union all select concat_ws(' ', conname, pg_get_constraintdef(oid)) from pg_constraint where connamespace = 'leasehold'::regnamespace and ${IS_SHIPPED}
    union all select indexdef from pg_indexes where schemaname = 'leasehold'
    union all select pg_get_triggerdef(oid) from pg_trigger
      where not tgisinternal and tgfoid::regproc::text not like 'test_audit.%'
    union all select name from leasehold.migrations
    order by 1`);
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
