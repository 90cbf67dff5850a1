import type pg from 'pg';

import { readRoutines } from '../../../functions/platforms/node/migrations/routines.ts';

/** A change to the text of one routine. A test has to notice it. */
export interface Fault {
  readonly routine: string;
  readonly from: string;
  readonly to: string;
}

/**
 * Makes one index entry count as a hundred. The time until the next read without watermarks depends on the number of
 * entries that the last one read, and a test has few entries.
 */
const FEWER_ENTRIES: Fault = { routine: 'refresh_claim_watermarks', from: '50e-6', to: '5000e-6' };

/**
 * Replaces routines with versions that have the given faults.
 *
 * @param rewrite a further change to the text of every routine
 * @throws if a routine no longer contains the text that a fault replaces
 */
export async function installFaults(
  client: pg.ClientBase,
  faults: readonly Fault[],
  rewrite = (text: string) => text,
): Promise<void> {
  const changes = [FEWER_ENTRIES, ...faults];
  const unused = new Set(changes);
  await client.query('set check_function_bodies = off');
  for (const [name, original] of readRoutines()) {
    if (name === 'apply_grants') continue;
    let text = original;
    for (const fault of changes.filter(({ routine }) => routine === name)) {
      if (text.includes(fault.from)) unused.delete(fault);
      text = text.replaceAll(fault.from, fault.to);
    }
    text = rewrite(text);
    if (text !== original) await client.query(text);
  }
  await client.query('reset check_function_bodies');
  if (unused.size > 0) throw new Error(`nothing to change: ${JSON.stringify([...unused])}`);
}
