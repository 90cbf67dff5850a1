/**
 * The places of the board. Their paths begin after the address of the board itself. Filters are part of the path, so a shared link
 * shows the same view.
 */

export const PAGE_NAMES = {
  overview: 'Overview',
  errors: 'Errors',
  jobs: 'Jobs',
  'needs-a-person': 'Needs a person',
  schedules: 'Schedules',
  outbox: 'Outbox',
  history: 'History',
  'new-job': 'New job',
};
export type Page = keyof typeof PAGE_NAMES;
export const PAGES = Object.keys(PAGE_NAMES) as Page[];

/** The filters of a page. */
export type Filters = Readonly<Record<string, string>>;

export type Place = { readonly query: Filters } & (
  { readonly page: Page | 'unknown' } | { readonly page: 'job' | 'queue'; readonly id: string }
);

export function placeOf(path: string, search = ''): Place {
  const query = Object.fromEntries(new URLSearchParams(search));
  const parts = path.replace(/\/+$/, '').split('/').slice(1).map(decoded);
  const [room, id] = parts;
  if (parts.length === 0) return { page: 'overview', query };
  if (parts.length === 2 && id !== undefined && id !== '') {
    if (room === 'jobs') return { page: 'job', id, query };
    if (room === 'queues') return { page: 'queue', id, query };
  }
  const page = PAGES.find((name) => name === room && name !== 'overview');
  return parts.length === 1 && page !== undefined ? { page, query } : { page: 'unknown', query };
}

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

function decoded(part: string): string {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}
