/** `leasehold/client`: an HTTP client that lets other services add jobs with plain JSON payloads, and watch a job. */
export { createClient } from '../../shared/client/client.ts';
export type {
  AnyApp,
  AppJob,
  Client,
  ClientJobRef,
  ClientJobRequest,
  EnqueueArgs,
  JobOfType,
  JobType,
  JsonOnly,
  Sendable,
  TypedKey,
  UntypedOptions,
} from '../../shared/client/client.ts';
export type {
  ApiClient,
  ApiInput,
  ApiResult,
  CallOptions,
  ClientOptions,
  Connected,
  Connection,
  LeaseLost,
  SendOptions,
} from '../../shared/client/connection.ts';
export { LeaseholdApiError } from '../../shared/client/connection.ts';
export { watch } from '../../shared/client/lazy-watch.ts';
export type { WatchedJob, WatchError, WatchOptions } from '../../shared/client/watch.ts';
export type { WatchToken } from '../../shared/output/tokens.ts';
export type { CallName } from '../../shared/api/calls.ts';
export type { TraceContext } from '../../shared/lib/tracing.ts';
export type { JsonForm } from '../../shared/lib/values.ts';
