import type pg from 'pg';

/** Creates a table of the caller, which it writes to in the same transaction as the queue. */
export async function createNotes(pool: pg.Pool): Promise<void> {
  await pool.query(
    'create table notes (id bigint generated always as identity, note text not null)',
  );
}

/** Committed notes, oldest first. */
export async function notes(pool: pg.Pool): Promise<string[]> {
  const { rows } = await pool.query<{ note: string }>('select note from notes order by id');
  return rows.map(({ note }) => note);
}
