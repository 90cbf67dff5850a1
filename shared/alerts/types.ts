import type { JobContext } from '../handlers/context.ts';
import type { Problem } from '../health/problems.ts';

/** A problem that has begun, or is over. */
export interface Alert {
  /** The id of this message, and of the job that delivers it, if any. A retry has the same, so use it as an idempotency key. */
  readonly id: string;
  /** Only for `database`, which each process reports by itself. It is the same in all of them, such as `shop/production/database`, so let your pager group by it. */
  readonly key?: string;
  /** The `name` of the app that sends it, with which `message` begins too. Make it part of an incident's key. */
  readonly app?: string | undefined;
  /** Each kind, queue and severity gets `firing`, and then `resolved` once. `dead` fires again for a new group of errors, and `database` every 15 minutes. */
  readonly status: 'firing' | 'resolved';
  /** Page a person for `critical`. A warning that becomes critical fires again, and each of the two is resolved on its own. */
  readonly severity: Problem['severity'];
  /** The same name as in `leasehold status` and in the metrics. Only alerts have `database`: writes keep failing. */
  readonly kind: Problem['kind'] | 'database';
  /** The queues in which it has begun or ended together. Empty for the relay, the database and a full pool. */
  readonly queues: readonly string[];
  /** The facts, per queue. Unlike `message`, they can hold text that a caller has chosen, so escape them. */
  readonly problems: readonly (Pick<
    Problem,
    'queue' | 'since' | 'count' | 'capped' | 'total' | 'type' | 'step' | 'version'
  > & {
    /** The code of the most common error. Like `step`, it is known only while the problem lasts. */
    readonly errorCode?: string | undefined;
  })[];
  /** Plain text for a person, with a line for each of the first 20 queues. It quotes only names from your code. At the end, it sums up the incident. */
  readonly message: string;
  /** The page of the dashboard. Without `LEASEHOLD_URL`, it is only a path. */
  readonly url: string;
}

/**
 * Sends an alert to a person. If it throws, it is retried for about an hour, and later alerts wait for it.
 * It should not need the database: the alert `database` calls it outside of a job, and gives it 10 seconds.
 *
 * @example const onAlert: OnAlert = ({ message, url }) => page(`${message} ${url}`);
 */
export type OnAlert = (
  alert: Alert,
  ctx: Pick<JobContext, 'env' | 'signal' | 'idempotencyKey' | 'timeLeftMs'>,
) => unknown;
