/** Implements `runOnDeadOnce` and `runOnCancelOnce` for `leasehold/testing`. */
import type { Job } from '../../shared/handlers/define-job.ts';
import { toDeadJobError } from '../../shared/handlers/on-end.ts';
import type { Cancellation } from '../../shared/handlers/on-end.ts';
import { describeError } from '../../shared/jobs/attempt-error.ts';
import type { JobInput } from '../../shared/jobs/enqueue.ts';
import { LeaseholdError } from '../../shared/lib/errors.ts';
import { runOnce } from './run-once.ts';
import type { TestContext } from './context.ts';
import type { Ran } from './run-once.ts';

/** Clears the job's `limit`, because in production it applies only to `run`. */
const NO_LIMIT: object = { limit: undefined };

/**
 * Runs a job's `onDead` once without a database, just as `runOnce` runs its `run`.
 *
 * @param thrown the error that the job's last attempt threw
 * @throws {LeaseholdError} `invalid_request` if the job has no `onDead`, or the payload does not match its schema
 * @example const { enqueued } = await runOnDeadOnce(importFile, { fileId: 'f1' }, new Error('The file is gone.'));
 */
export async function runOnDeadOnce<J extends Job>(
  job: J,
  payload: JobInput<J>,
  thrown: unknown,
  context: TestContext = {},
): Promise<Ran> {
  const { onDead } = job['~options'];
  if (!onDead) throw noHandler(job, 'onDead');
  const death = { reason: 'attempts_used_up', ...describeEnd(payload) };
  const handler: Job = job.implement(
    (dead, own): unknown =>
      onDead(Object.assign(dead, death), toDeadJobError(describeError(thrown)), own),
    NO_LIMIT,
  );
  return await runOnce(handler, payload, context);
}

/**
 * Runs a job's `onCancel` once without a database, just as `runOnce` runs its `run`.
 *
 * @param cancellation the cancellation details to pass to `onCancel`. Default: `{ reason: 'cancelled', by: 'test' }`
 * @throws {LeaseholdError} `invalid_request` if the job has no `onCancel`, or the payload does not match its schema
 * @example const { enqueued } = await runOnCancelOnce(importFile, { fileId: 'f1' }, { reason: 'expired' });
 */
export async function runOnCancelOnce<J extends Job>(
  job: J,
  payload: JobInput<J>,
  cancellation: Partial<Cancellation> = {},
  context: TestContext = {},
): Promise<Ran> {
  const { onCancel } = job['~options'];
  if (!onCancel) throw noHandler(job, 'onCancel');
  const why: Cancellation = { reason: 'cancelled', by: 'test', ...cancellation };
  const handler: Job = job.implement(
    (ended, own): unknown => onCancel(Object.assign(ended, describeEnd(payload)), why, own),
    NO_LIMIT,
  );
  return await runOnce(handler, payload, context);
}

function describeEnd(rawPayload: unknown) {
  return { hasValidPayload: true, rawPayload };
}

function noHandler({ type }: Job, name: string): LeaseholdError {
  return new LeaseholdError('invalid_request', `The job "${type}" has no \`${name}\` function.`);
}
