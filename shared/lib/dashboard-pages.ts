/**
 * The dashboard's pages and path parsing. The browser script renders these pages, and the server returns 404 for any other path.
 */
import { percentDecode } from './http.ts';

export const PAGE_NAMES = {
  overview: 'Overview',
  errors: 'Errors',
  jobs: 'Jobs',
  'needs-a-person': 'Needs a person',
  boards: 'Boards',
  schedules: 'Schedules',
  limits: 'Limits',
  workers: 'Workers',
  events: 'Events',
  outbox: 'Outbox',
  history: 'History',
  'new-job': 'New job',
};
export type Page = keyof typeof PAGE_NAMES;
export const PAGES = Object.keys(PAGE_NAMES) as Page[];

/** A page's filters, taken from the query string. */
export type Filters = Readonly<Record<string, string>>;

export type Place = { readonly query: Filters } & (
  { readonly page: Page | 'unknown' } | { readonly page: 'job' | 'queue'; readonly id: string }
);

export function placeOf(path: string, search = ''): Place {
  const query = Object.fromEntries(new URLSearchParams(search));
  const parts = path.replace(/\/+$/, '').split('/').slice(1);
  const [section, id] = parts.map((part) => percentDecode(part) ?? part);
  if (parts.length === 0) return { page: 'overview', query };
  if (parts.length === 2 && id !== undefined && id !== '') {
    if (section === 'jobs') return { page: 'job', id, query };
    if (section === 'queues') return { page: 'queue', id, query };
  }
  const page = PAGES.find((name) => name === section && name !== 'overview');
  return parts.length === 1 && page !== undefined ? { page, query } : { page: 'unknown', query };
}
