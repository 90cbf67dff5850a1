import { has } from './library.ts';
import type { Client, Methods } from './library.ts';

/** A transaction of PGlite, which apps use in their tests. */
export function asPglite(db: unknown): Client | undefined {
  if (!has<Methods<'query'>>(db, 'sql', 'exec', 'rollback', 'query')) return;
  return { isOpen: true, run: (text, values) => db.query(text, values) };
}
