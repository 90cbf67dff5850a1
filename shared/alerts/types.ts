import type { JobContext } from '../handlers/context.ts';
import type { Problem } from '../health/problems.ts';

/** A problem that has begun, or is over. */
export interface Alert {
  /** The id of the job that delivers it. A retry has the same, so use it as an idempotency key. */
  readonly id: string;
  /** Each kind and queue gets `firing`, and then `resolved` once. `dead` fires again for a new group of errors. */
  readonly status: 'firing' | 'resolved';
  /** The same name as in `leasehold status` and in the metrics. */
  readonly kind: Problem['kind'];
  /** The queues in which it has begun or ended together. Empty for the relay. */
  readonly queues: readonly string[];
  /** Plain text for a person. It quotes only names from your code. At the end, it sums up the incident. */
  readonly message: string;
  /** The page of the dashboard. Without `LEASEHOLD_URL`, it is only a path. */
  readonly url: string;
}

/**
 * Sends an alert to a person. If it throws, it is retried for about an hour, and later alerts wait for it.
 *
 * @example const onAlert: OnAlert = ({ message, url }) => page(`${message} ${url}`);
 */
export type OnAlert = (alert: Alert, ctx: JobContext) => unknown;
