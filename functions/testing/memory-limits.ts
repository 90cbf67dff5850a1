/**
 * In-memory limits for tests. They never make a job wait, but they reject impossible requests, such as a cost above the burst,
 * just as `leasehold.limit_notice` does. They only know the limits declared in code.
 */
import type { Limit } from '../../shared/jobs/define-limit.ts';
import type { Acquired, LimitRequest, StepStore } from '../../shared/leases/store.ts';
import { collectLimits } from '../../shared/limits/declare.ts';

/** Creates the limit methods of one job's step store. */
export function createMemoryLimits(): Pick<StepStore, 'callLimits' | 'declareLimits'> {
  const declared = new Map<string, Limit>();
  let held: string | undefined;
  const acquire = ({ step, limits }: LimitRequest): Acquired => {
    if (step === '') held = undefined;
    for (const { key_id, cost } of limits) {
      const [limit = ''] = key_id.split(':');
      const { rate, concurrency } = declared.get(limit)?.['~options'] ?? {};
      const most = Math.max(1, rate?.burst ?? rate?.units ?? Infinity);
      if (cost > most)
        return { outcome: 'rejected', notice: { code: 'never_fits', limit, wanted: cost, most } };
      if (concurrency && step === '') held = limit;
      else if (concurrency && held)
        return { outcome: 'rejected', notice: { code: 'second_permit', limit, held } };
    }
    return { outcome: 'acquired', wait_ms: 0, has_permit: false };
  };
  return {
    declareLimits: (uses) => {
      for (const use of uses) if ('~options' in use) declared.set(use.name, use as Limit);
      const limits = [...declared.values()];
      collectLimits(limits, []); // Throws on invalid values, as app startup does.
      return limits;
    },
    // Releases go through `acquire` too. That is harmless, because their outcome is never read.
    callLimits: async (_, requests) => requests.map(acquire),
  };
}
