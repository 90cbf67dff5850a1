/**
 * Aggregates new events into the `stats` table. The maintenance code always loads this file, so we keep it apart from `stats.ts`
 * to keep cold starts fast.
 */
import { callValue } from '../database/call-sql.ts';
import type { Sql } from '../lib/ports.ts';

/** How many events one SQL call aggregates into the stats, and how many such calls a tick or a stats request may make. */
export const MAX_ROLL_UP_EVENTS = 10_000;
export const MAX_ROLL_UP_CALLS_PER_PASS = 10;
export const MAX_ROLL_UP_CALLS_PER_READ = 5;
/**
 * A request for stats only adds new events to the `stats` table if there are at least this many. If there are fewer, the query
 * counts them on the fly.
 */
export const MIN_ROLL_UP_EVENTS_PER_READ = 1000;

/**
 * Aggregates new events into the chart data. This is idempotent and safe to run concurrently.
 *
 * @param input.calls the maximum number of transactions, each covering up to `MAX_ROLL_UP_EVENTS` events
 * @param input.least do nothing unless there are at least this many new events (default 1)
 */
export async function rollUpStats(
  sql: Sql,
  input: { readonly calls: number; readonly least?: number },
): Promise<{ readonly finished: boolean }> {
  for (let call = 0; call < input.calls; call += 1) {
    const events: number = await callValue(sql, 'roll_up_stats', {
      limit: MAX_ROLL_UP_EVENTS,
      least: input.least,
    });
    if (events < MAX_ROLL_UP_EVENTS) return { finished: true };
  }
  return { finished: false };
}
