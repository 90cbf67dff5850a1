// This type is public, so it stays apart from the routes, whose types need those of Hono.
import type { Scope } from '../../shared/lib/names.ts';

/**
 * The person or service that `access` has identified. Leasehold validates this object at run time. If it has an unknown field or an
 * invalid value, the caller gets a 403 and `access_invalid` is logged.
 */
export interface Visitor {
  /** The name to record for this caller's actions. */
  readonly name: string;
  /** The caller's permissions. For example, `['read']` grants read-only access. There is no default. */
  readonly scopes: readonly Scope[] | 'everything';
  /**
   * The queues that the caller may use. Required if `scopes` lists `enqueue` or `work`, and defaults to all queues otherwise. An
   * explicit `undefined` is rejected, so that a failed lookup can't grant access.
   */
  readonly queues?: readonly string[] | 'all';
  /**
   * The types of event that a caller with the scope `outbox` may publish. An event can start, wake and
   * cancel jobs in any queue. Default: none, also with `'everything'`.
   */
  readonly events?: readonly string[] | 'all';
}
