/** `runOnDeadOnce` and `runOnCancelOnce` of `leasehold/testing`. */
import type { Job } from '../../shared/handlers/define-job.ts';
import { toDeadJobError } from '../../shared/handlers/on-end.ts';
import type { Cancellation } from '../../shared/handlers/on-end.ts';
import { describeError } from '../../shared/jobs/attempt-error.ts';
import type { JobInput } from '../../shared/jobs/enqueue.ts';
import { LeaseholdError } from '../../shared/lib/errors.ts';
import { parseResult, toStepValue } from '../../shared/steps/result.ts';
import { runOnce } from './run-once.ts';
import type { TestContext } from './context.ts';
import type { Ran } from './run-once.ts';

/** Parts of what the handler gets. */
type OnEndContext = TestContext & {
  /** The results of the steps that the ended job has finished, by name. Default: none. */
  readonly stepResults?: Readonly<Record<string, unknown>>;
};

/**
 * Runs the `onDead` of a job once, without a database, as `runOnce` does with `run`.
 *
 * @param thrown what the last attempt threw
 * @throws {LeaseholdError} `invalid_request` if the job has no `onDead`, or the payload does not fit its schema
 * @example const { enqueued } = await runOnDeadOnce(importFile, { fileId: 'f1' }, new Error('The file is gone.'));
 */
export async function runOnDeadOnce<J extends Job>(
  job: J,
  payload: JobInput<J>,
  thrown: unknown,
  { stepResults = {}, ...context }: OnEndContext = {},
): Promise<Ran> {
  const { onDead } = job['~options'];
  if (!onDead) throw noHandler(job, 'onDead');
  const death = { reason: 'attempts_used_up', ...describeEnd(payload, stepResults) };
  const handler: Job = job.implement((dead, own): unknown =>
    onDead(Object.assign(dead, death), toDeadJobError(describeError(thrown)), own),
  );
  return await runOnce(handler, payload, context);
}

/**
 * Runs the `onCancel` of a job once, without a database, as `runOnce` does with `run`.
 *
 * @param cancellation what the handler gets. Default: `{ reason: 'cancelled', by: 'test' }`
 * @throws {LeaseholdError} `invalid_request` if the job has no `onCancel`, or the payload does not fit its schema
 * @example const { enqueued } = await runOnCancelOnce(importFile, { fileId: 'f1' }, { reason: 'expired' });
 */
export async function runOnCancelOnce<J extends Job>(
  job: J,
  payload: JobInput<J>,
  cancellation: Partial<Cancellation> = {},
  { stepResults = {}, ...context }: OnEndContext = {},
): Promise<Ran> {
  const { onCancel } = job['~options'];
  if (!onCancel) throw noHandler(job, 'onCancel');
  const why: Cancellation = { reason: 'cancelled', by: 'test', ...cancellation };
  const handler: Job = job.implement((ended, own): unknown =>
    onCancel(Object.assign(ended, describeEnd(payload, stepResults)), why, own),
  );
  return await runOnce(handler, payload, context);
}

/** The results are stored and read again, so that the handler gets what it would get from the database. */
function describeEnd(rawPayload: unknown, given: Readonly<Record<string, unknown>>) {
  const stepResults = async () => {
    const results = Object.create(null) as Record<string, unknown>;
    for (const [name, value] of Object.entries(given))
      results[name] = parseResult(toStepValue(name, value));
    return results as never;
  };
  return { hasValidPayload: true, rawPayload, stepResults };
}

function noHandler({ type }: Job, name: string): LeaseholdError {
  return new LeaseholdError('invalid_request', `The job "${type}" has no \`${name}\` function.`);
}
