/** Adds new events to the table `stats`. It stands apart from `stats.ts`, because each cold start loads it for the maintenance. */
import { callValue } from '../database/call-sql.ts';
import type { Sql } from '../lib/ports.ts';

/** Events that one call adds to the charts, and calls per tick and per read. */
export const MAX_ROLL_UP_EVENTS = 10_000;
export const MAX_ROLL_UP_CALLS_PER_PASS = 10;
export const MAX_ROLL_UP_CALLS_PER_READ = 5;
/** A read counts fewer new events than this without storing the result. */
export const MIN_ROLL_UP_EVENTS_PER_READ = 1000;

/**
 * Adds new events to the numbers behind the charts. Idempotent, and safe to run several times at once.
 *
 * @param input.calls stop after this many transactions of `MAX_ROLL_UP_EVENTS` events
 * @param input.least do nothing if there are fewer new events (default 1)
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
