import type { CallName } from '../api/calls.ts';
import type { LeasedJob } from '../api/claims.ts';
import { attemptError } from '../jobs/attempt-error.ts';
import { orOn } from './connection.ts';
import type {
  ApiInput,
  ApiResult,
  CallOptions,
  Connected,
  LeaseLost,
  SendOptions,
} from './connection.ts';

/** Identifies a lease by job id and fencing token. You can also pass the whole leased job. */
export type LeaseName = Pick<LeasedJob, 'id' | 'fencing_token'> & { readonly claim_id?: string };

/** A report's request fields, minus the fields that identify the lease. */
type Report<Name extends CallName> = Omit<ApiInput<Name>, keyof LeaseName>;
type ClaimRequest = Omit<ApiInput<'claimFromQueue'>, 'queue'>;

/**
 * Records when the successful request was sent, in milliseconds on the local clock. Measure the lease's duration from this time.
 */
export interface Sent {
  readonly sentAt: number;
}

const LEASE_LOST: LeaseLost = { outcome: 'lease_lost' };

/**
 * Claims one job from a queue. Returns undefined if no job is due.
 *
 * @throws {LeaseholdApiError} if the service rejects the request, or doesn't respond to any retry
 * @example const job = await claim(client, 'emails', { wait: 20 });
 */
export async function claim(
  client: Connected,
  queue: string,
  options?: CallOptions & Omit<ClaimRequest, 'limit'>,
): Promise<LeasedJob | undefined> {
  return (await claimBatch(client, queue, { ...options, limit: 1 })).jobs[0];
}

/** @internal Claims up to `limit` jobs from a queue. The returned list is empty if no jobs are due. */
export async function claimBatch(
  { '~connection': { ids, send } }: Connected,
  queue: string,
  { signal, ...request }: CallOptions & ClaimRequest = {},
): Promise<ApiResult<'claimFromQueue'> & Sent> {
  const input = { claim_id: ids.uuidv7(), ...request, queue };
  const { value, sentAt } = await send('claimFromQueue', input, { signal });
  // Attach the claim id, so that every report includes it. A database failover can lose our claim, and then give the same fencing
  // token to another claim. Without the claim id, our report could be accepted for that other lease.
  const jobs = value.jobs.map((job) => ({ ...job, claim_id: value.claim_id }));
  return { ...value, jobs, sentAt };
}

/**
 * Renews a lease. The lease is only extended if you show progress by passing a higher `step` or a new `progress`.
 *
 * @returns `{ outcome: 'lease_lost' }` if you no longer hold the lease, in which case nothing was changed
 * @throws {LeaseholdApiError} if the service rejects the request, or doesn't respond to any retry
 */
export async function heartbeat(
  client: Connected,
  lease: LeaseName,
  beat: Report<'heartbeatLease'>,
  options?: SendOptions,
): Promise<(ApiResult<'heartbeatLease'> & Sent) | LeaseLost> {
  return await report(client, 'heartbeatLease', lease, beat, options);
}

/**
 * Reports that the job succeeded, and ends the lease. `end.result` is the job's result, as JSON. It is safe to repeat the call.
 *
 * @returns `{ outcome: 'lease_lost' }` if you no longer hold the lease, in which case nothing was changed
 * @throws {LeaseholdApiError} if the service rejects the request, or doesn't respond to any retry
 */
export async function complete(
  client: Connected,
  lease: LeaseName,
  end: Report<'completeLease'> = {},
  options?: SendOptions,
): Promise<ApiResult<'completeLease'> | LeaseLost> {
  return await report(client, 'completeLease', lease, end, options);
}

/**
 * Reports a failed attempt. The outcome `escalated` means that the job needs a person.
 *
 * @returns `{ outcome: 'lease_lost' }` if you no longer hold the lease, in which case nothing was changed
 * @throws {LeaseholdApiError} if the service rejects the request, or doesn't respond to any retry
 */
export async function fail(
  client: Connected,
  lease: LeaseName,
  failure: Report<'failLease'>,
  options?: SendOptions,
): Promise<ApiResult<'failLease'> | LeaseLost> {
  // Truncate the error here. The service truncates errors too, but it would reject a body over 4 MiB first.
  const body = { ...failure, error: attemptError(failure.error) };
  return await report(client, 'failLease', lease, body, options);
}

/**
 * Ends the attempt and hands the job to a person. `question` must be 1 to 4,000 characters long.
 *
 * @returns `{ outcome: 'lease_lost' }` if you no longer hold the lease, in which case nothing was changed
 * @throws {LeaseholdApiError} if the service rejects the request, or doesn't respond to any retry
 */
export async function escalate(
  client: Connected,
  lease: LeaseName,
  question: string,
  options?: SendOptions,
): Promise<ApiResult<'escalateLease'> | LeaseLost> {
  return await report(client, 'escalateLease', lease, { question }, options);
}

/**
 * Returns the job to its queue, so that another worker can claim it at once. This doesn't count as an attempt.
 *
 * @returns `{ outcome: 'lease_lost' }` if you no longer hold the lease, in which case nothing was changed
 * @throws {LeaseholdApiError} if the service rejects the request, or doesn't respond to any retry
 */
export async function release(
  client: Connected,
  lease: LeaseName,
  { reason, ...options }: SendOptions & { readonly reason?: string } = {},
): Promise<ApiResult<'releaseLease'> | LeaseLost> {
  return await report(client, 'releaseLease', lease, { reason }, options);
}

/**
 * Postpones the job. This does not count as an attempt.
 *
 * @returns `{ outcome: 'lease_lost' }` if you no longer hold the lease, in which case nothing was changed
 * @throws {LeaseholdApiError} if the service rejects the request, or doesn't respond to any retry
 */
export async function snooze(
  client: Connected,
  lease: LeaseName,
  pause: Report<'snoozeLease'>,
  options?: SendOptions,
): Promise<ApiResult<'snoozeLease'> | LeaseLost> {
  return await report(client, 'snoozeLease', lease, pause, options);
}

/**
 * Sends a report for a lease. We send no `Idempotency-Key`, because the fencing token already makes the report idempotent, and a
 * key would double the cost.
 *
 * @internal
 */
export async function report<Name extends CallName>(
  { '~connection': { send } }: Connected,
  name: Name,
  { id, fencing_token, claim_id }: LeaseName,
  body: Report<Name>,
  options?: SendOptions,
): Promise<(ApiResult<Name> & Sent) | LeaseLost> {
  const input = { claim_id, ...body, id, fencing_token } as unknown as ApiInput<Name>;
  const call = send(name, input, options).then(({ value, sentAt }) =>
    Object.assign(value as ApiResult<Name> & object, { sentAt }),
  );
  return await orOn('lease_lost', LEASE_LOST, call);
}
