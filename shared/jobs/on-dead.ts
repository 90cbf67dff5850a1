/**
 * `onDead`: what happens after a job has died.
 *
 * The code declares which types have the handler (`shared/dispatch/declarations.ts`). The commit that ends such a job adds a job
 * of the type `<type>.onDead` to the same queue (`leasehold.add_on_dead_job`). The registry has a definition for that type, which
 * loads this file and calls `runOnDead`. In all else it is an ordinary job.
 */
import type { StandardSchema } from '../lib/standard-schema.ts';
import type { AttemptError } from './attempt-error.ts';
import type { HandlerJob, JobContext } from './context.ts';
import { PermanentError } from './errors.ts';
import { checkPayload } from './payload.ts';

/** A job that has died, as it was in its last attempt. */
export interface DeadJob<Payload> extends HandlerJob<Payload> {
  /** @throws {PermanentError} `invalid_payload` when you read it and `hasValidPayload` is false */
  readonly payload: Payload;
  /** False if the payload does not fit the schema, which may be why the job has died. */
  readonly hasValidPayload: boolean;
  /** The payload as it was added, unchecked. */
  readonly rawPayload: unknown;
  /** Why it is not tried again, such as `permanent_failure`, `attempts_used_up` or `lease_expired`. */
  readonly reason: string;
}

/** The error of the last attempt, as it is stored: plain JSON, and no instance of `Error`. */
export type DeadJobError = AttemptError & { readonly name?: string; readonly stack?: string };

/** Runs as a job of its own after a job has died. `context` belongs to that new job. */
export type OnDead<Output> = (
  job: DeadJob<Output>,
  error: DeadJobError,
  context: JobContext,
  // oxlint-disable-next-line typescript/no-explicit-any -- an inferred result would make jobs that call `jobs.enqueue` refer to themselves
) => any;

/** The header `dead_job`. */
type Death = {
  readonly id: string;
  readonly attempt: number;
  readonly max_attempts: number;
  readonly created_at: string;
  readonly reason: string;
  readonly error: DeadJobError | null;
};

/** What `runOnDead` reads of the definition of the dead job. */
interface Definition {
  readonly type: string;
  readonly schema?: StandardSchema<unknown, unknown>;
  readonly onDead?: OnDead<unknown> | null;
}

/** Calls the `onDead` of a definition for a job of the type `<type>.onDead`. */
export async function runOnDead(
  { type, schema, onDead }: Definition,
  job: HandlerJob<unknown>,
  context: JobContext,
): Promise<unknown> {
  const { dead_job: header, ...headers } = job.headers;
  const death = header as Death | null | undefined;
  if (typeof death?.id !== 'string')
    throw new PermanentError('invalid_payload', `Only the death of a job adds "${job.type}".`);
  const rawPayload = job.payload ?? null;
  // The handler must run also if the schema is what has killed the job. It gets a copy, because a schema may change its input.
  const checked = await checkPayload(schema, structuredClone(rawPayload)).catch(
    (thrown: unknown) => ({ ok: false as const, thrown }),
  );
  const dead: DeadJob<unknown> = {
    ...job,
    id: death.id,
    type,
    headers,
    attempt: death.attempt,
    maxAttempts: death.max_attempts,
    createdAt: new Date(death.created_at),
    reason: death.reason,
    payload: checked.ok ? checked.value : undefined,
    hasValidPayload: checked.ok,
    rawPayload,
  };
  if (!checked.ok) {
    const message = `The payload of the dead job does not fit its schema. In onDead, check "hasValidPayload" and read "rawPayload".`;
    const get = (): never => {
      throw 'thrown' in checked ? checked.thrown : new PermanentError('invalid_payload', message);
    };
    // Not enumerable, so that the job can be copied and logged.
    Object.defineProperty(dead, 'payload', { get, enumerable: false });
  }
  return await onDead?.(dead, death.error ?? { code: death.reason, message: '' }, context);
}
