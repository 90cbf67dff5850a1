/** Finds jobs by their key, for `get`, `cancel` and `reschedule`. */
import { callSql } from '../database/call-sql.ts';
import { LeaseholdError } from '../lib/errors.ts';
import { isUuid } from '../lib/names.ts';
import type { Sql } from '../lib/ports.ts';
import { checkStorable } from './payload.ts';

type Definition = { readonly type: string; readonly queue: string };

/**
 * Names a job by a key. A job has its dedup or debounce key only while it waits or runs, and its unique key until it is deleted.
 *
 * @example { job: sendReminder, dedupKey: booking.id }
 */
export type JobKey<J = Definition> =
  | { readonly queue: string; readonly dedupKey: string }
  | { readonly job: J & Definition; readonly dedupKey: string }
  | { readonly job: J & Definition; readonly debounceKey: string }
  | { readonly job: J & Definition; readonly uniqueKey: string };

type Fields = Partial<Record<'queue' | 'dedupKey' | 'debounceKey' | 'uniqueKey', string>> & {
  readonly job?: Definition;
};

/**
 * Returns the ids that an id or a key stands for, the newest first. A key has two while a job waits to replace one that has begun.
 *
 * @throws {LeaseholdError} `invalid_request` unless it has exactly one key
 */
export async function findIds(sql: Sql, target: string | JobKey): Promise<string[]> {
  if (typeof target !== 'object' || target === null) return isUuid(target) ? [target] : [];
  const { job, queue = job?.queue, dedupKey, debounceKey, uniqueKey }: Fields = target;
  const keys = [dedupKey, debounceKey, uniqueKey].filter((key) => typeof key === 'string');
  if (queue === undefined || keys.length !== 1 || (job ?? dedupKey) === undefined) {
    throw new LeaseholdError(
      'invalid_request',
      'Name the job by its id, by { queue, dedupKey }, or by { job } with one of "dedupKey", "debounceKey" and "uniqueKey".',
    );
  }
  checkStorable({ queue, dedupKey, debounceKey, uniqueKey });
  const rows = await callSql<'find_by_key', { job_id: string; type: string }>(sql, 'find_by_key', {
    queue,
    type: job?.type,
    dedup_key: dedupKey,
    debounce_key: debounceKey,
    unique_key: uniqueKey,
  });
  // A dedup key is unique per queue, so a job of another type may hold it.
  return rows.filter(({ type }) => type === (job?.type ?? type)).map((row) => row.job_id);
}
