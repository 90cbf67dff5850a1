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

/** The fields of a report without those of the lease. */
type Report<Name extends CallName> = Omit<ApiInput<Name>, keyof LeaseName>;
type ClaimRequest = Omit<ApiInput<'claimFromQueue'>, 'queue'>;

/** When the successful request was sent, in milliseconds of the local clock. The lease time is counted from here. */
export interface Sent {
  readonly sentAt: number;
}

const LEASE_LOST: LeaseLost = { outcome: 'lease_lost' };

/**
 * Takes one job from a queue. Returns undefined if no job is due.
 *
 * @example const job = await claim(client, 'emails', { wait: 20 });
 */
export async function claim(
  client: Connected,
  queue: string,
  options?: CallOptions & Omit<ClaimRequest, 'limit'>,
): Promise<LeasedJob | undefined> {
  return (await claimBatch(client, queue, { ...options, limit: 1 })).jobs[0];
}

/** @internal Takes up to `limit` jobs from a queue. The list is empty when none is due. */
export async function claimBatch(
  { '~connection': { ids, send } }: Connected,
  queue: string,
  { signal, ...request }: CallOptions & ClaimRequest = {},
): Promise<ApiResult<'claimFromQueue'> & Sent> {
  const input = { claim_id: ids.uuidv7(), ...request, queue };
  const { value, sentAt } = await send('claimFromQueue', input, { signal });
  // Reports send it back, so that they cannot hit the lease of another claim after a failover.
  const jobs = value.jobs.map((job) => ({ ...job, claim_id: value.claim_id }));
  return { ...value, jobs, sentAt };
}

/** Renews a lease. Prove progress with a higher `step` or a new `progress`, or the lease is not extended. */
export async function heartbeat(
  client: Connected,
  lease: LeaseName,
  beat: Report<'heartbeatLease'>,
  options?: SendOptions,
): Promise<(ApiResult<'heartbeatLease'> & Sent) | LeaseLost> {
  return await report(client, 'heartbeatLease', lease, beat, options);
}

/** Reports success. */
export async function complete(
  client: Connected,
  lease: LeaseName,
  end: Report<'completeLease'> = {},
  options?: SendOptions,
): Promise<ApiResult<'completeLease'> | LeaseLost> {
  return await report(client, 'completeLease', lease, end, options);
}

/** Reports a failed attempt. The outcome `escalated` means that the job needs a person. */
export async function fail(
  client: Connected,
  lease: LeaseName,
  failure: Report<'failLease'>,
  options?: SendOptions,
): Promise<ApiResult<'failLease'> | LeaseLost> {
  // The service shortens errors too, but rejects a body of more than 4 MiB.
  const body = { ...failure, error: attemptError(failure.error) };
  return await report(client, 'failLease', lease, body, options);
}

/** Ends the attempt and asks a person. `question` has 1 to 4,000 characters. */
export async function escalate(
  client: Connected,
  lease: LeaseName,
  question: string,
  options?: SendOptions,
): Promise<ApiResult<'escalateLease'> | LeaseLost> {
  return await report(client, 'escalateLease', lease, { question }, options);
}

/** Releases the job, so that another worker can take it. */
export async function release(
  client: Connected,
  lease: LeaseName,
  { reason, ...options }: SendOptions & { readonly reason?: string } = {},
): Promise<ApiResult<'releaseLease'> | LeaseLost> {
  return await report(client, 'releaseLease', lease, { reason }, options);
}

/** Postpones the job. This does not count as an attempt. */
export async function snooze(
  client: Connected,
  lease: LeaseName,
  pause: Report<'snoozeLease'>,
  options?: SendOptions,
): Promise<ApiResult<'snoozeLease'> | LeaseLost> {
  return await report(client, 'snoozeLease', lease, pause, options);
}

/** Reports are idempotent by their fencing token. An `Idempotency-Key` would only double their cost. */
async function report<Name extends CallName>(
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
