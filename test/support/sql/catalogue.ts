/** Reads the routines of a test database, so that a test can fail when the code gains a case that the test lacks. */
import type pg from 'pg';

export interface Routine {
  /** Its body, without comments. Overloads share one entry. */
  readonly code: string;
  /** Whether a role may call it. */
  readonly isGranted: boolean;
}

export async function readCatalogue(pool: pg.Pool): Promise<Map<string, Routine>> {
  const { rows } = await pool.query<Routine & { name: string }>(`
    select proname as name, regexp_replace(string_agg(prosrc, ';'), '--.*', '', 'gn') as code,
      bool_or(obj_description(oid, 'pg_proc') ~ 'roles: ') is true as "isGranted"
    from pg_proc where pronamespace = 'leasehold'::regnamespace group by 1 order by 1`);
  return new Map(rows.map((row) => [row.name, row]));
}

/** Returns the code of a routine and of all that it calls, except through routines that `follows` rejects. */
export function reachedCode(
  catalogue: ReadonlyMap<string, Routine>,
  name: string,
  follows: (routine: Routine) => boolean = () => true,
): string {
  const reached = new Set([catalogue.get(name)]);
  for (const routine of reached) {
    for (const [, called = ''] of routine?.code.matchAll(/leasehold\.(\w+)\(/g) ?? []) {
      const next = catalogue.get(called);
      if (next && follows(next)) reached.add(next);
    }
  }
  return [...reached].map((routine) => routine?.code).join(';');
}

/** Returns the columns of these types in our tables, as `table.column`. */
export async function readColumns(pool: pg.Pool, types: readonly string[]): Promise<string[]> {
  const { rows } = await pool.query<{ name: string }>(
    `select c.relname || '.' || a.attname as name from pg_class c join pg_attribute a on a.attrelid = c.oid
     where c.relnamespace = 'leasehold'::regnamespace and c.relkind = 'r' and a.atttypid = any ($1::regtype[])`,
    [types],
  );
  return rows.map(({ name }) => name);
}

/** Expands a list such as `jobs(id type) steps(name)` to `jobs.id`, `jobs.type` and `steps.name`. */
export function toColumns(list: string): string[] {
  return [...list.matchAll(/(\w+)\(([^)]+)\)/g)].flatMap(([, table, columns = '']) =>
    columns.split(/\s+/).map((column) => `${table}.${column}`),
  );
}
