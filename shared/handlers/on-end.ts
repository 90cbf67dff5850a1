/**
 * The `onDead` and `onCancel` hooks, which run after a job dies or is cancelled.
 *
 * The app declares which job types have these hooks (`shared/dispatch/declarations.ts`). When one of those jobs ends, the same
 * transaction adds a `<type>.onDead` or `<type>.onCancel` job to its queue (`leasehold.add_on_end_job`). The registry's
 * definition for that type loads this file and calls `runOnEnd`. In every other respect, the hook is an ordinary job.
 */
import type { AttemptError } from '../jobs/attempt-error.ts';
import { PermanentError } from '../jobs/errors.ts';
import { checkPayload } from '../jobs/payload.ts';
import type { HeldLease } from '../leases/held-lease.ts';
import type { StandardSchema } from '../lib/standard-schema.ts';
import { recordedError } from '../steps/errors.ts';
import type { HandlerJob, JobContext } from './context.ts';

/** A job that has ended, as it was in its last attempt. If it never started, `attempt` is 0. */
export interface EndedJob<Payload> extends HandlerJob<Payload> {
  /** @throws {PermanentError} `invalid_payload` if you read this property when `hasValidPayload` is false */
  readonly payload: Payload;
  /** False if the payload doesn't match the schema, which may be why the job died. */
  readonly hasValidPayload: boolean;
  /** The original payload, without validation. */
  readonly rawPayload: unknown;
}

/** A job that has failed permanently. */
export interface DeadJob<Payload> extends EndedJob<Payload> {
  /** Why the job won't be retried, such as `permanent_failure`, `attempts_used_up` or `lease_expired`. */
  readonly reason: string;
}

/**
 * The last attempt's error, rebuilt from its stored name, message, code, stack and causes. It isn't an instance of the original
 * class.
 */
export type DeadJobError = Error & AttemptError;

/** Runs as a separate job after a job dies. `context` belongs to the new job. */
export type OnDead<Output> = (
  job: DeadJob<Output>,
  error: DeadJobError,
  context: JobContext,
  // oxlint-disable-next-line typescript/no-explicit-any -- an inferred result would make jobs that call `jobs.enqueue` refer to themselves
) => any;

/** Why a job was cancelled. */
export interface Cancellation {
  /**
   * `cancelled` if someone cancelled the job or one of its ancestors, `expired` if its `expiresIn` ran out, or `replaced` if a
   * newer job took over its key.
   */
  readonly reason: 'cancelled' | 'expired' | 'replaced';
  /** Who cancelled the job, as recorded in the history. */
  readonly by: string;
  /** The explanation that the caller gave when cancelling, if any. Only set if `reason` is `cancelled`. */
  readonly message?: string;
  /** The id of the job that replaced this one. Only set if `reason` is `replaced`. */
  readonly replacedBy?: string;
}

/** Runs as a separate job after a job is cancelled, expires or is replaced. `context` belongs to the new job. */
export type OnCancel<Output> = (
  job: EndedJob<Output>,
  cancellation: Cancellation,
  context: JobContext,
  // oxlint-disable-next-line typescript/no-explicit-any -- as for `OnDead`
) => any;

/**
 * Describes the job that died or was cancelled. The job that runs the hook gets this data in its `origin` field, as `dead_job` or
 * `cancelled_job`.
 */
type End = {
  readonly id: string;
  readonly attempt: number;
  readonly max_attempts: number;
  readonly created_at: string;
};
type Death = End & { readonly reason: string; readonly error: AttemptError | null };
type Cancel = End & {
  readonly reason: string | null;
  readonly actor: string;
  readonly by?: string;
};

/** The parts of the ended job's definition that `runOnEnd` needs. */
interface Definition {
  readonly type: string;
  readonly schema?: StandardSchema<unknown, unknown>;
  readonly onDead?: OnDead<unknown> | null;
  readonly onCancel?: OnCancel<unknown> | null;
}

/** Runs a `<type>.onDead` or `<type>.onCancel` job by calling the matching hook in the original job's definition. */
export async function runOnEnd(
  definition: Definition,
  handler: 'onDead' | 'onCancel',
  job: HandlerJob<unknown>,
  context: JobContext,
): Promise<unknown> {
  const { origin }: Partial<HeldLease> = context.lease;
  const end = origin?.[handler === 'onDead' ? 'dead_job' : 'cancelled_job'] as
    End | null | undefined;
  if (typeof end?.id !== 'string')
    throw new PermanentError(
      `"${job.type}" is added automatically when a job ends, and cannot be enqueued directly.`,
      {
        code: 'invalid_payload',
      },
    );
  const ended = await toEndedJob(definition, job, end);
  if (handler === 'onCancel')
    return await definition.onCancel?.(ended, toCancellation(end as Cancel), context);
  const { reason, error } = end as Death;
  const dead = Object.assign(ended, { reason });
  return await definition.onDead?.(
    dead,
    toDeadJobError(error ?? { code: reason, message: '' }),
    context,
  );
}

export function toDeadJobError(stored: AttemptError): DeadJobError {
  const { cause } = recordedError(stored);
  const error = new Error(stored.message, cause === undefined ? {} : { cause });
  // Replace the stack even if none was stored. Otherwise an error tracker would attribute the error to this function.
  return Object.assign(error, { stack: String(error) }, stored);
}

async function toEndedJob(
  { type, schema }: Definition,
  job: HandlerJob<unknown>,
  end: End,
): Promise<EndedJob<unknown>> {
  const rawPayload = job.payload ?? null;
  // Catch errors from the schema, because the hook must run even if the schema is what killed the job. Validate a copy of the
  // payload, because a schema may mutate its input.
  const checked = await checkPayload(schema, structuredClone(rawPayload)).catch(
    (thrown: unknown) => ({ ok: false as const, thrown }),
  );
  const ended: EndedJob<unknown> = {
    ...job,
    id: end.id,
    type,
    attempt: end.attempt,
    maxAttempts: end.max_attempts,
    createdAt: new Date(end.created_at),
    payload: checked.ok ? checked.value : undefined,
    hasValidPayload: checked.ok,
    rawPayload,
  };
  if (checked.ok) return ended;
  const message = `The original job's payload does not match its schema. In onDead and onCancel, check "hasValidPayload" and read "rawPayload".`;
  const get = (): never => {
    throw 'thrown' in checked
      ? checked.thrown
      : new PermanentError(message, { code: 'invalid_payload' });
  };
  // The getter throws, so make it non-enumerable. That way the job can still be copied and logged.
  return Object.defineProperty(ended, 'payload', { get, enumerable: false });
}

/**
 * Works out why a job was cancelled. It checks `actor` and `by` as well as the reason, because a caller can pass any text as the
 * reason, including "expired" or "replaced".
 */
function toCancellation({ reason, actor, by: replacedBy }: Cancel): Cancellation {
  if (replacedBy !== undefined) return { reason: 'replaced', by: actor, replacedBy };
  if (actor === 'leasehold' && reason === 'expired') return { reason, by: actor };
  return { reason: 'cancelled', by: actor, ...(reason !== null && { message: reason }) };
}
