/**
 * The dashboard's routes. Paths are relative to the dashboard's base URL. Filters are stored in the query string, so that a
 * shared link shows the same view.
 */

import type { Filters, Page } from '../../../shared/lib/dashboard-pages.ts';

export * from '../../../shared/lib/dashboard-pages.ts';

export type Query = Readonly<Record<string, string | undefined>>;

export function pathTo(page: Page, query: Query = {}): string {
  return withQuery(page === 'overview' ? '' : `/${page}`, query);
}

export function jobPath(id: string): string {
  return `/jobs/${encodeURIComponent(id)}`;
}

export function queuePath(name: string): string {
  return `/queues/${encodeURIComponent(name)}`;
}

/** Appends a query string to a path, omitting empty and undefined values. */
export function withQuery(path: string, query: Query): string {
  const text = new URLSearchParams(omitEmpty(query)).toString();
  return text === '' ? path : `${path}?${text}`;
}

/** Returns a copy of the query without its empty and undefined values. */
export function omitEmpty(query: Query): Filters {
  return Object.fromEntries(
    Object.entries(query).flatMap(([name, value]) => (value ? [[name, value]] : [])),
  );
}
