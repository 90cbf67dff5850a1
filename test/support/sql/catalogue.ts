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
