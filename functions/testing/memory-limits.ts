/** Limits in a test. They always have room, but reject what `leasehold.limit_notice` would with the values of the code. */
import type { Limit } from '../../shared/jobs/define-limit.ts';
import type { Acquired, LimitRequest, StepStore } from '../../shared/leases/store.ts';
import { collectLimits } from '../../shared/limits/declare.ts';

/** Returns this part of the store of one job. */
export function createMemoryLimits(): Pick<StepStore, 'callLimits' | 'declareLimits'> {
  const declared = new Map<string, Limit>();
  let held: string | undefined;
  const acquire = ({ step, limits }: LimitRequest): Acquired => {
    if (step === '') held = undefined;
    for (const { key_id, cost } of limits) {
      const [limit = ''] = key_id.split(':');
      const { rate, concurrency } = declared.get(limit)?.['~options'] ?? {};
      const most = rate?.burst ?? rate?.units ?? Infinity;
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
      collectLimits(limits, []); // Throws for wrong values, as the start of an app does.
      return limits;
    },
    // Nobody reads the outcome of a release.
    callLimits: async (_, requests) => requests.map(acquire),
  };
}
