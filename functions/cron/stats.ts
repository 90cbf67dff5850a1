import { defined } from '../../shared/defined.ts';
import { MAX_ROLL_UP_CALLS_PER_PASS } from '../../shared/queue/stats/limits.ts';
import { rollUpStats } from '../../shared/queue/stats/roll-up-stats.ts';
import type { AppDeps } from '../deps.ts';

/**
 * Updates the numbers behind the charts. If there are too many new events for one pass, the next pass follows at once, while
 * the database is still awake.
 */
export async function updateStats(
  { sql, wake, clock }: Pick<AppDeps, 'sql' | 'wake' | 'clock'>,
  signal?: AbortSignal,
): Promise<void> {
  const { finished } = await rollUpStats(
    sql,
    { calls: MAX_ROLL_UP_CALLS_PER_PASS },
    defined({ signal }),
  );
  if (!finished) await wake.wakeAt(clock.now());
}
