import { readChanges } from '../../shared/history/changes.ts';
import type { Sql } from '../../shared/lib/ports.ts';

/** Waits until every committed event has its cursor. An open transaction of another test can delay this. */
export async function waitForStableLog(sql: Sql): Promise<void> {
  for (;;) {
    const { has_early } = await readChanges(sql);
    if (!has_early) return;
    await new Promise((resolve) => setImmediate(resolve));
  }
}
