import type { JobContext } from '../handlers/context.ts';
import type { Problem } from '../health/problems.ts';

/** A notice that a problem has started or is resolved. */
export interface Alert {
  /** The id of this message, and of the job that delivers it, if any. It stays the same on a retry, so you can use it as an idempotency key. */
  readonly id: string;
  /** Set only for `database` alerts, which every process sends separately. They all use the same key, such as `shop/production/database`, so your pager can group them. */
  readonly key?: string;
  /** The `name` of the app that sent the alert. `message` starts with it too. Include it in your incident key. */
  readonly app?: string | undefined;
  /** You get one `firing` and then one `resolved` alert per kind, queue and severity. `dead` fires again for a new group of errors, and `database` every 15 minutes. */
  readonly status: 'firing' | 'resolved';
  /** Page a person for `critical`. A warning that becomes critical fires again, and each of the two is resolved on its own. */
  readonly severity: Problem['severity'];
  /** The kind of problem, named as in `leasehold status` and the metrics. `database` appears only in alerts, and means that writes keep failing. */
  readonly kind: Problem['kind'] | 'database';
  /** The queues in which the problem started or ended at the same time. Empty for problems with the relay, the database or a full pool. */
  readonly queues: readonly string[];
  /** The facts, per queue. Unlike `message`, they can hold text that a caller has chosen, so escape them. */
  readonly problems: readonly (Pick<
    Problem,
    'queue' | 'since' | 'count' | 'capped' | 'total' | 'type' | 'step' | 'version'
  > & {
    /** The code of the most common error. Like `step`, it is known only while the problem lasts. */
    readonly errorCode?: string | undefined;
  })[];
  /** Plain text for a person, with a line for each of the first 20 queues. It quotes only names from your code. When the problem is resolved, it sums up the incident. */
  readonly message: string;
  /** The page of the dashboard. Without `LEASEHOLD_URL`, it is only a path. */
  readonly url: string;
}

/**
 * Sends an alert to a person. If it throws, it is retried for about an hour, and later alerts wait for it. It should not need the
 * database: for a `database` alert, it is called outside a job and gets 10 seconds.
 *
 * @example const onAlert: OnAlert = ({ message, url }) => page(`${message} ${url}`);
 */
export type OnAlert = (
  alert: Alert,
  ctx: Pick<JobContext, 'env' | 'signal' | 'idempotencyKey' | 'timeLeftMs'>,
) => unknown;
