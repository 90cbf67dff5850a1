/** Neon over HTTP has no interactive transactions. It sends a list of queries in one request. */
import { has, read } from './library.ts';
import type { Client, ListClient, Methods, RunSql } from './library.ts';

export type NeonQuery = { readonly queryData: unknown };

type QueryData = { query: string; params?: unknown[]; toParameterizedQuery?: () => QueryData };

/**
 * The function that `neon()` returns has just these three methods. Postgres.js has `unsafe` too,
 * but neither of the others.
 */
export function asNeonHttp(db: unknown): Client | undefined {
  if (!has<Methods<'query' | 'transaction'>>(db, 'unsafe', 'query', 'transaction')) return;
  const run: RunSql = (text, values) => db.query(text, values);
  return {
    run,
    list: { toQuery: run, toSql, send: (list, options) => db.transaction([...list], options) },
  };
}

function toSql(query: unknown): ReturnType<ListClient['toSql']> {
  const data = read(query, 'queryData') as QueryData | undefined;
  const built = data?.toParameterizedQuery?.() ?? data;
  return built && { text: built.query, values: built.params ?? [] };
}
