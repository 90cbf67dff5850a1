import { readJson, selectJson } from '../../shared/database/adapters.ts';
import type { Transaction } from '../../shared/database/adapters.ts';
import { toJobsJson } from '../../shared/jobs/batch.ts';
import { parseTimes, UNGROUPED } from '../../shared/jobs/enqueue.ts';
import type { EnqueuedJob } from '../../shared/jobs/enqueue.ts';
import type { NewJob } from '../../shared/jobs/options.ts';

/** Adds jobs in an open transaction, with the statement that `enqueue` uses. It wakes nobody. */
export async function enqueueIn(
  transaction: Transaction,
  jobs: readonly NewJob[],
  { actor }: { readonly actor: string },
): Promise<EnqueuedJob[]> {
  const result = await transaction.run(selectJson(UNGROUPED, [toJobsJson(jobs), actor]));
  return readJson<EnqueuedJob<string>>(result).map(parseTimes);
}
