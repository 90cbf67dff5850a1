import type pg from 'pg';
import { removeDeadEntries } from './old-snapshot.ts';

/**
 * Number of pages that a call reads, without effects of other work on the server. Removes dead entries first and
 * skips the first call, which reads the catalogs. Then returns the lowest of five results, so that a page split does
 * not count.
 */
export async function steadyPages(pool: pg.Pool, measure: () => Promise<number>): Promise<number> {
  await removeDeadEntries(pool);
  await measure();
  const pages: number[] = [];
  while (pages.length < 5) pages.push(await measure());
  return Math.min(...pages);
}
