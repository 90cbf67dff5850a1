import { randomUUID } from 'node:crypto';

import type { Sql } from '../../shared/lib/ports.ts';
import { addJob, claimJob } from './sql/lease-core.ts';

export type Claimed = Awaited<ReturnType<typeof claimJob>>;

/** A new job in its own queue, claimed by `worker-a`. */
export async function heldLease(sql: Sql): Promise<Claimed> {
  const queue = randomUUID();
  await addJob(sql, { queue });
  return await claimJob(sql, queue);
}
