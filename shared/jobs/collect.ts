/** Reads the payload of a batch that has filled (`migrations/routines/jobs/collect.sql`). Only apps with `collect` load this file. */
import type { JsonPath } from '../lib/json.ts';
import type { ParseOutcome } from '../lib/parse.ts';

const WITHOUT_COLLECT =
  'is a list of collected items, but the job has no "collect". Keep "collect" until its batches have run, and retry this job';

/**
 * Checks each item. A job that plain SQL or an earlier deployment has added without `collect` is a batch of one.
 *
 * @param collect the option of the definition
 */
export async function checkItems(
  collect: object | undefined,
  isBatch: unknown,
  stored: unknown,
  check: (item: unknown, inside: JsonPath) => Promise<ParseOutcome<unknown>>,
): Promise<ParseOutcome<unknown>> {
  if (!collect) return { ok: false, problems: [{ path: 'payload', message: WITHOUT_COLLECT }] };
  const value: unknown[] = [];
  for (const item of isBatch ? (stored as unknown[]) : [stored]) {
    const checked = await check(item, [value.length]);
    if (!checked.ok) return checked;
    value.push(checked.value);
  }
  return { ok: true, value };
}
