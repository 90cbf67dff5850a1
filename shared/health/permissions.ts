/** Begins and ends the problem `missing_permission`, which only the app's process can see. */
import { callSql } from '../database/call-sql.ts';
import { errorFields } from '../lib/errors.ts';
import type { Clock, Logger, Sql } from '../lib/ports.ts';

/** A process repeats an unchanged answer this rarely. */
const REPEAT_MS = 3_600_000;

/** Returns a function that records whether the host has just denied a permission. It never rejects. */
export function createPermissionNotes(ports: {
  readonly sql: Sql;
  readonly clock: Clock;
  readonly log: Logger;
}): (permission: string, isDenied: boolean) => Promise<void> {
  const noted = new Map<string, { readonly isDenied: boolean; readonly until: number }>();
  return async (permission, isDenied) => {
    const [last, now] = [noted.get(permission), ports.clock.now()];
    if (last?.isDenied === isDenied && now < last.until) return;
    noted.set(permission, { isDenied, until: now + REPEAT_MS });
    try {
      await callSql(ports.sql, 'note_permission', { permission, is_denied: isDenied });
    } catch (error) {
      noted.delete(permission);
      ports.log.warn('background_task_failed', errorFields(error));
    }
  };
}
