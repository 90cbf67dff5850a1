import * as fc from 'fast-check';

import { FAILURE_CLASSES } from '../../../shared/jobs/errors.ts';
import type { FailureClass } from '../../../shared/jobs/errors.ts';

/** One step of a sequence. `pick` chooses one of the jobs that it can apply to. */
export type Step =
  | {
      readonly do: 'enqueue';
      readonly key: number;
      readonly dedup: number;
      readonly maxAttempts: number;
      readonly delayed: boolean;
    }
  | { readonly do: 'claim' | 'reap' | 'time passes' | 'pause' | 'resume' }
  | HumanStep
  | {
      readonly do: 'fail';
      readonly pick: number;
      readonly class: FailureClass;
      readonly stale: boolean;
    }
  | {
      readonly do: 'complete' | 'snooze' | 'release' | 'heartbeat' | 'ask';
      readonly pick: number;
      /** Uses the token of an earlier claim, so nothing may change. */
      readonly stale: boolean;
    }
  | {
      readonly do: 'expire' | 'cancel' | 'retry' | 'cancel_dead' | 'edit' | 'repeat enqueue';
      readonly pick: number;
    };

/** What people do with escalated jobs. */
export type HumanStep =
  | { readonly do: 'take' }
  | { readonly do: 'hold expires'; readonly pick: number }
  | {
      readonly do: 'complete held' | 'send back' | 'cancel held' | 'let go';
      readonly pick: number;
      readonly stale: boolean;
    };

const pick = fc.nat(20);
const stale = fc.boolean().filter(Boolean);
const sometimesStale = fc.oneof(
  { weight: 5, arbitrary: fc.constant(false) },
  { weight: 1, arbitrary: stale },
);

export const steps: fc.Arbitrary<Step[]> = fc.array(
  fc.oneof(
    {
      weight: 6,
      arbitrary: fc.record({
        do: fc.constant('enqueue' as const),
        key: fc.nat(3),
        dedup: fc.nat(4),
        maxAttempts: fc.constantFrom(1, 2, 4, 4),
        delayed: fc.boolean(),
      }),
    },
    { weight: 12, arbitrary: fc.record({ do: fc.constant('claim' as const) }) },
    {
      weight: 4,
      arbitrary: fc.record({
        do: fc.constantFrom(
          'reap' as const,
          'time passes' as const,
          'pause' as const,
          'resume' as const,
          'resume' as const,
        ),
      }),
    },
    {
      weight: 7,
      arbitrary: fc.record({
        do: fc.constantFrom(
          'complete' as const,
          'complete' as const,
          'complete' as const,
          'snooze' as const,
          'release' as const,
          'heartbeat' as const,
          'ask' as const,
        ),
        pick,
        stale: sometimesStale,
      }),
    },
    {
      weight: 4,
      arbitrary: fc.record({
        do: fc.constant('fail' as const),
        pick,
        class: fc.constantFrom(...FAILURE_CLASSES),
        stale: sometimesStale,
      }),
    },
    { weight: 4, arbitrary: fc.record({ do: fc.constant('take' as const) }) },
    { weight: 1, arbitrary: fc.record({ do: fc.constant('hold expires' as const), pick }) },
    {
      weight: 4,
      arbitrary: fc.record({
        do: fc.constantFrom(
          'complete held' as const,
          'send back' as const,
          'send back' as const,
          'cancel held' as const,
          'let go' as const,
        ),
        pick,
        stale: sometimesStale,
      }),
    },
    {
      weight: 6,
      arbitrary: fc.record({
        do: fc.constantFrom(
          'expire' as const,
          'expire' as const,
          'expire' as const,
          'cancel' as const,
          'retry' as const,
          'retry' as const,
          'cancel_dead' as const,
          'edit' as const,
          'repeat enqueue' as const,
        ),
        pick,
      }),
    },
  ),
  // Without `size`, fast-check makes about a dozen steps at most.
  { minLength: 1, maxLength: 60, size: 'max' },
);
