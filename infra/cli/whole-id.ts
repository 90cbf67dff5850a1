import { MAX_PAGE_SIZE } from '../../shared/limits.ts';
import { notFound, refused } from './cli-error.ts';
import type { Cli } from './cli.ts';
import { readPages } from './pages.ts';

const SHORT_ID = /^[0-9a-f]{8}$/i;
const MAX_REQUESTS = 500;

/**
 * Finds the id that ends with the 8 characters that the board shows, newest jobs first. Returns any other text unchanged.
 *
 * @throws {CliError} if it finds no such job, or several
 */
export async function wholeId(cli: Cli, given: string): Promise<string> {
  if (!SHORT_ID.test(given)) return given;
  const search = given.toLowerCase();
  const { api } = cli.client();
  const { items } = await readPages({ limit: 1, maxRequests: MAX_REQUESTS }, async (_, cursor) => {
    const page = await api.listJobs({ search, cursor, limit: MAX_PAGE_SIZE });
    // The search also finds these characters in tags and payloads.
    const ids = page.jobs.map(({ id }) => id).filter((id) => id.endsWith(search));
    return { items: ids, cursor: page.next_cursor };
  });
  const [id] = items;
  if (id === undefined) throw notFound(`job ${given}`, 'For an old job, use the whole id.');
  if (items.length === 1) return id;
  throw refused('ambiguous_id', `Several ids end with ${given}. Use one of: ${items.join(', ')}`);
}
