/** Reads pages of the event log, and compares its cursors. See log.ts for how cursors work. */
import { callValue } from '../database/call-sql.ts';
import { LeaseholdError } from '../lib/errors.ts';
import { MAX_FEED_EVENTS } from '../lib/limits.ts';
import type { Sql } from '../lib/ports.ts';
import type { LogChanges, LogEvent } from './schemas.ts';

/** A reader's position in the event log. */
export interface LogPosition {
  /** The latest event cursor that the reader has received. */
  readonly cursor: string;
  /**
   * The Postgres snapshot of the last read. The next read uses it to skip the events that were already returned. `cursor` alone
   * can't do that, because an event that commits while an older transaction is open is returned without a cursor.
   */
  readonly seen: string;
}

export type StartPosition = { readonly cursor: string; readonly seen?: string | undefined };

/** The result of `leasehold.log_changes`. */
export interface LogChangesPage extends LogChanges, LogPosition {
  /** True if there are more events, so the caller should read again immediately. */
  readonly more: boolean;
  /**
   * True if some events have no cursor yet, because an older transaction is still open. The caller should read again soon to get
   * their cursors.
   */
  readonly has_early: boolean;
  /** The outbox and the inbox have no events in the log. If they change, viewers get an overview. */
  readonly outbox?: { readonly mark: string; readonly is_recent: boolean } | null;
}

/**
 * Reads the events after a position, including those without a cursor yet, along with the current state of their jobs.
 *
 * @param from if omitted, returns an empty page positioned at the current end of the log
 * @throws {LeaseholdError} `invalid_request` for a cursor from another database.
 */
export async function readChanges(sql: Sql, from?: StartPosition): Promise<LogChangesPage> {
  const { cursor = null, seen = null } = from ?? {};
  return await callValue(sql, 'log_changes', { cursor, seen, limit: MAX_FEED_EVENTS });
}

/** Whether the read failed because the cursor came from a different database. */
export function isUnknownCursor(error: unknown): boolean {
  return error instanceof LeaseholdError && error.code === 'invalid_request';
}

/** Returns a filter that matches events after `cursor`. Events that don't have a cursor yet always match. */
export function isAfter(cursor: string): (event: LogEvent) => boolean {
  return (event) => event.cursor === null || compareCursors(event.cursor, cursor) > 0;
}

/** Compares two cursors: by transaction, then job events before queue events, then by number. Returns -1, 0 or 1. */
export function compareCursors(a: string, b: string): number {
  const [left, right] = [sortKey(a), sortKey(b)];
  return left === right ? 0 : left < right ? -1 : 1;
}

export function laterCursor(a: string, b: string): string {
  return compareCursors(a, b) >= 0 ? a : b;
}

/** Pads the cursor's two 64-bit numbers to 20 digits each, so that cursors can be compared as strings. */
function sortKey(cursor: string): string {
  return cursor.replaceAll(/\d+/g, (digits) => digits.padStart(20, '0'));
}
