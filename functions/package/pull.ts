/**
 * `leasehold/pull`: claims jobs over HTTP, so that you can run them anywhere. It also exports a full client, which adds support
 * for dates, `result` and middleware.
 */
export { followLog } from '../../shared/client/follow-log.ts';
export type { Followed, FollowOptions } from '../../shared/client/follow-log.ts';
export { createFullClient } from '../../shared/client/full-client.ts';
export type { FullClient, FullClientOptions } from '../../shared/client/full-client.ts';
export {
  claim,
  complete,
  escalate,
  fail,
  heartbeat,
  release,
  snooze,
} from '../../shared/client/leases.ts';
export type { LeaseName, Sent } from '../../shared/client/leases.ts';
export { work } from '../../shared/client/work.ts';
export type { PullContext, PullHandler, WorkOptions } from '../../shared/client/work.ts';
export type { ClaimHistory, LeasedJob } from '../../shared/api/claims.ts';
export type { LogChanges } from '../../shared/history/schemas.ts';
export type { Overview } from '../../shared/queues/schemas.ts';
export type { ReportResult } from '../../shared/worker/report.ts';
