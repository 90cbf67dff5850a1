/**
 * Handles settings that only the real app or its host knows. If a test's outcome depends on a setting that the test didn't
 * provide, we fail the test instead of guessing.
 */
import type { Job } from '../../shared/handlers/define-job.ts';
import { defined } from '../../shared/lib/collections.ts';
import { LeaseholdError } from '../../shared/lib/errors.ts';
import { toSeconds } from '../../shared/lib/time.ts';
import type { Duration } from '../../shared/lib/time.ts';
import { toQueueSettings } from '../../shared/queues/settings.ts';
import type { QueueOptions } from '../../shared/queues/settings.ts';
import type { World } from './world.ts';

/** Your app's settings. You need them only if a test's outcome depends on them, in which case the test tells you. */
export interface AppSettings {
  /** The `queues` option that you pass to `leasehold()`, or `{}` if you don't set it. */
  readonly queues?: Readonly<Record<string, QueueOptions>>;
  /** The `defaults` option that you pass to `leasehold()`. */
  readonly defaults?: QueueOptions;
  /** How long an attempt may run on your host (docs/reference/hosts.md), such as `'55 s'`. */
  readonly timeLimit?: Duration;
}

export const PASS_QUEUES = "Pass your app's `queues` ({} if it has none) and `defaults`";
/** The shortest default time limit of any host, which is Cloudflare's. */
export const SAFE_SECONDS = 25;

/** Returns the options for the job's queue, or undefined if the test passed neither `queues` nor `defaults`. */
export function getQueueOptions(
  job: Job,
  { queues, defaults }: AppSettings,
): QueueOptions | undefined {
  if (!queues && !defaults) return undefined;
  const {
    queue,
    '~options': { backoff },
  } = job;
  const options = { ...defaults, ...defined({ backoff }), ...defined(queues?.[queue] ?? {}) };
  toQueueSettings(
    options,
    (option, rule) =>
      new LeaseholdError('config_invalid', `${option} of queue "${queue}" ${rule}.`),
  );
  return options;
}

/** Fails the test if the queue uses retry settings that we can't simulate, because only the database implements them. */
export function checkRetryPolicy(world: World, queue: QueueOptions = {}): void {
  for (const name of ['retryFor', 'onExhausted'] as const)
    if (queue[name] && queue[name] !== 'dead')
      throw world.cannotKnow(
        `whether \`${name}\` allows a retry`,
        'Leave it out of `queues` and `defaults`',
      );
}

export function knowsTimeLimit(job: Job, { timeLimit }: AppSettings): boolean {
  return timeLimit !== undefined || Number(toSeconds(job['~options'].timeout)) <= SAFE_SECONDS;
}

/** Makes the field throw when it is read. The field is non-enumerable, so that the object can still be logged and stored. */
export function forbidRead(object: object, field: string, toError: () => Error): void {
  const get = (): never => {
    throw toError();
  };
  Object.defineProperty(object, field, { get, enumerable: false, configurable: true });
}
