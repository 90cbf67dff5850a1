/** Neon over HTTP has no interactive transactions. It sends a list of queries in one request. */
import { has } from './library.ts';
import type { Client, Methods, RunSql } from './library.ts';

/**
 * The function that `neon()` returns has just these three methods. Postgres.js has `unsafe` too,
 * but neither of the others.
 */
export function asNeonHttp(db: unknown): Client | undefined {
  if (!has<Methods<'query' | 'transaction'>>(db, 'unsafe', 'query', 'transaction')) return;
  const run: RunSql = (text, values) => db.query(text, values);
  return {
    run,
    list: { toQuery: run, send: (list, options) => db.transaction([...list], options) },
  };
}
