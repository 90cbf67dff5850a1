import { uuidv7 } from 'uuidv7';

import { callRow } from '../../../../shared/database/call-sql.ts';
import { enqueueBatch } from '../../../../shared/jobs/enqueue.ts';
import type { Sql } from '../../../../shared/lib/ports.ts';
import { tryClaim } from '../../../support/sql/lease-core.ts';

const BATCH = 1000;

export interface RaceInput {
  readonly sql: Sql;
  readonly queue: string;
  readonly jobs: number;
  readonly claimers: number;
  /** Number of ordering keys, given to the jobs in turn. 0: none. */
  readonly keys?: number;
  readonly onProgress?: (done: number) => void;
}

export interface RaceResult {
  /** The id of each added job. */
  readonly added: ReadonlySet<string>;
  /** `job id / fencing token` of each claim, in the order of the answers. */
  readonly claims: readonly string[];
  /** The job id of each successful completion. */
  readonly completions: readonly string[];
}

/** Adds jobs, then lets several workers take and complete them all at once. */
export async function raceThrough(input: RaceInput): Promise<RaceResult> {
  const { sql, queue, jobs, claimers, keys = 0 } = input;
  const added = new Set<string>();
  for (let first = 0; first < jobs; first += BATCH) {
    const batch = Array.from({ length: Math.min(BATCH, jobs - first) }, (_, i) => ({
      id: uuidv7(),
      queue,
      type: 'race.row',
      payload: first + i,
      ...(keys > 0 && { ordering_key: `key ${(first + i) % keys}` }),
    }));
    await enqueueBatch(sql, { jobs: batch, actor: 'race' });
    for (const job of batch) added.add(job.id);
  }
  const claims: string[] = [];
  const completions: string[] = [];
  const claimer = async (owner: string): Promise<void> => {
    for (;;) {
      const job = await tryClaim(sql, { queue, owner, claim_id: uuidv7() });
      if (job === undefined) return;
      const { job_id: jobId, fencing_token: fencingToken } = job;
      claims.push(`${jobId} / ${fencingToken}`);
      const lease = { job_id: jobId, owner, fencing_token: fencingToken };
      const { outcome } = await callRow(sql, 'complete', lease);
      if (outcome === 'succeeded') completions.push(jobId);
      input.onProgress?.(completions.length);
    }
  };
  await Promise.all(Array.from({ length: claimers }, (_, i) => claimer(`claimer-${i}`)));
  return { added, claims, completions };
}
