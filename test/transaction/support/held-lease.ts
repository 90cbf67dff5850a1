import { randomUUID } from 'node:crypto';

import type { Sql } from '../../../shared/lib/ports.ts';
import { addJob, claimJob, tryClaim } from '../../sql/support/lease-core.ts';

export type HeldLease = Awaited<ReturnType<typeof claimJob>>;

/** A new job in its own queue, claimed by `worker-a`. */
export async function heldLease(sql: Sql, leaseSeconds?: number): Promise<HeldLease> {
  const queue = randomUUID();
  await addJob(sql, { queue });
  if (leaseSeconds === undefined) return await claimJob(sql, queue);
  const owner = 'worker-a';
  const taken = await tryClaim(sql, {
    queue,
    owner,
    claim_id: randomUUID(),
    lease_seconds: leaseSeconds,
  });
  if (taken === undefined) throw new Error('nothing was due');
  return { ...taken, owner };
}
