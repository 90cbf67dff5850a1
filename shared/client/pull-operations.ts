import { LeaseholdError } from '../errors.ts';
import type { CompleteAndClaimOutcome } from '../queue/leases/complete-and-claim.ts';
import type { CompleteOutcome } from '../queue/leases/complete-outcome.ts';
import type { CompleteInput } from '../queue/leases/complete.ts';
import type { RunOperations } from '../jobs/run-operations.ts';
import { LeaseholdApiError } from './api-error.ts';
import type { Connected } from './connection.ts';
import { complete, completeBatch, escalate, fail, heartbeat, snooze } from './leases.ts';
import type { Completion, LeaseName } from './leases.ts';
import type { LeasedJob } from '../api/claims.ts';
import { isWorthAnotherTry } from './retry.ts';

/** A job that this worker has taken. */
export interface PulledJob {
  readonly job: LeasedJob;
  /** When the request was sent that took it, in milliseconds of the local clock. */
  readonly sentAt: number;
}

/**
 * Sends the reports of a running job over HTTP. Each call is sent only once, because the code that runs the job repeats it by
 * itself, for as long as the lease lasts.
 */
export function pullOperations(client: Connected): RunOperations {
  return {
    heartbeat: async ({ step, progress, leaseSeconds, ...lease }, options) => {
      const beat = { step, progress, lease_seconds: leaseSeconds };
      const held = await markRefusal(heartbeat(client, nameOf(lease), beat, once(options)));
      if (held.outcome === 'lease_lost') return held;
      return {
        outcome: 'held',
        leaseExpiresAt: new Date(held.lease_expires_at),
        leaseRemainingMs: held.lease_remaining_ms,
        cancelRequested: held.cancel_requested,
      };
    },
    complete: (report, options) => pullComplete(client, report, undefined, options),
    fail: async ({ error, failureClass, retryAfterMs, ...lease }, options) => {
      const failure = {
        error,
        class: failureClass,
        retry_after_seconds: retryAfterMs === undefined ? undefined : retryAfterMs / 1000,
      };
      const end = await markRefusal(fail(client, nameOf(lease), failure, once(options)));
      if (end.outcome === 'lease_lost') return end;
      return end.outcome === 'pending'
        ? { outcome: end.outcome, dueAt: new Date(end.due_at), moreDue: end.more_due }
        : { outcome: end.outcome, moreDue: end.more_due };
    },
    escalate: async ({ question, ...lease }, options) => {
      const end = await markRefusal(escalate(client, nameOf(lease), question, once(options)));
      if (end.outcome === 'lease_lost') return end;
      return { outcome: end.outcome, moreDue: end.more_due };
    },
    snooze: async ({ delayMs, reason, ...lease }, options) => {
      const pause = { delay_seconds: delayMs / 1000, reason };
      const end = await markRefusal(snooze(client, nameOf(lease), pause, once(options)));
      return end.outcome === 'pending'
        ? { outcome: end.outcome, dueAt: new Date(end.due_at) }
        : { outcome: end.outcome };
    },
    decline: async () => await Promise.reject(takesAllTypes()),
  };
}

/** Reports success in a single attempt. With a `claim`, the same call takes the next job. */
export async function pullComplete(
  client: Connected,
  { result, resultProblem, ...lease }: CompleteInput,
  claim: Completion['claim_next'],
  options?: { readonly signal?: AbortSignal },
): Promise<CompleteAndClaimOutcome<PulledJob>> {
  const report = { result, result_problem: resultProblem, claim_next: claim };
  const end = await markRefusal(complete(client, nameOf(lease), report, once(options)));
  if (end.outcome === 'lease_lost') return end;
  const { outcome, next: job = null, sentAt } = end;
  return { outcome, next: job === null ? undefined : { job, sentAt } };
}

/** Reports many successes in a single attempt. */
export async function pullCompleteAll(
  client: Connected,
  successes: readonly CompleteInput[],
): Promise<readonly CompleteOutcome[]> {
  const reports = successes.map((one) => ({
    ...nameOf(one),
    result: one.result,
    result_problem: one.resultProblem,
  }));
  return await markRefusal(completeBatch(client, reports, once(undefined)));
}

function nameOf(lease: { readonly jobId: string; readonly fencingToken: string }): LeaseName {
  return { id: lease.jobId, fencing_token: lease.fencingToken };
}

function once(options: { readonly signal?: AbortSignal } | undefined): {
  readonly signal?: AbortSignal;
  readonly maxTries: number;
} {
  return { ...options, maxTries: 1 };
}

/** Turns a final refusal into `invalid_request`, so that the caller does not repeat the report. */
async function markRefusal<Value>(call: Promise<Value>): Promise<Value> {
  try {
    return await call;
  } catch (error) {
    if (!(error instanceof LeaseholdApiError) || isWorthAnotherTry(error)) throw error;
    throw new LeaseholdError('invalid_request', error.message, { cause: error });
  }
}

function takesAllTypes(): LeaseholdError {
  return new LeaseholdError('invalid_request', 'A pull worker has one handler for all types.');
}
