/**
 * The places of the dashboard. Their paths begin after the address of the dashboard itself. Filters are part of the path, so
 * a shared link shows the same view.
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

/** Adds a query to a path, without empty or missing values. */
export function withQuery(path: string, query: Query): string {
  const text = new URLSearchParams(omitEmpty(query)).toString();
  return text === '' ? path : `${path}?${text}`;
}

/** Removes empty and missing values. */
export function omitEmpty(query: Query): Filters {
  return Object.fromEntries(
    Object.entries(query).flatMap(([name, value]) => (value ? [[name, value]] : [])),
  );
}
