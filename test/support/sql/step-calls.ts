import { callRow, callSql } from '../../../shared/database/call-sql.ts';
import type { Columns } from '../../../shared/database/call-sql.ts';
import type { Sql } from '../../../shared/lib/ports.ts';
import type { Lease } from './lease-core.ts';

export type StepRoutine = 'save_step' | 'next_iteration' | 'wait' | 'spawn';
export type StepAnswer = { outcome: string; state: string | null; result: string | null };

/** Calls a routine with these arguments after the lease; `wait` with those of `toWaits`. Objects and arrays are sent as JSON. */
export async function callStep(
  sql: Sql,
  { job_id: jobId, owner, fencing_token: fencingToken }: Lease,
  routine: StepRoutine,
  ...rest: readonly (string | number | boolean | object | null)[]
): Promise<StepAnswer> {
  const values = [
    jobId,
    owner,
    fencingToken,
    ...(routine === 'wait' ? [toWaits(...rest)] : rest),
  ].map((value) => (typeof value === 'object' && value !== null ? JSON.stringify(value) : value));
  const places = values.map((_, index) => `$${index + 1}`).join(', ');
  const [answer] = await sql.query<StepAnswer>(
    `select outcome, state, result from leasehold.${routine}(${places})`,
    values,
  );
  if (answer === undefined) throw new Error(`${routine} returned no row`);
  return answer;
}

/** The list for `leasehold.wait`, with one wait. */
export function toWaits(...[name, kind, timeout_ms, options]: readonly unknown[]): string {
  return JSON.stringify([{ name, kind, timeout_ms, options }]);
}

/** Sends a signal with its id as the payload, as `jobs.sendSignal` does, and returns the outcome. */
export async function sendSignal(
  sql: Sql,
  jobId: string,
  name: string,
  id: string,
): Promise<string | undefined> {
  const [row] = await sql.query<{ outcome: string }>(
    'select outcome from leasehold.signal($1, $2, to_json($3::uuid), $3, p_autocommit => true)',
    [jobId, name, id],
  );
  return row?.outcome;
}

/** Releases a job between two steps. The attempt counts only if it has recorded no step. */
export function pause(sql: Sql, lease: Lease): Promise<Columns<'pause'>> {
  return callRow(sql, 'pause', lease);
}

/** Makes jobs due whose last child has ended, and returns their queues. */
export async function wakeParents(sql: Sql): Promise<readonly string[]> {
  return ((await callSql(sql, 'wake_parents', {}))[0]?.wake_parents as string[] | null) ?? [];
}
