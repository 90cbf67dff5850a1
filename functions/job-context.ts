import { errorWithState } from '../shared/database/transaction.ts';
import type { Statement, Transaction } from '../shared/database/transaction.ts';
import type { Env, Hooks } from '../shared/jobs/context.ts';
import type { Enqueue } from '../shared/jobs/enqueue.ts';
import { toStorableResult } from '../shared/jobs/payload.ts';
import { runTransaction, runTransactionList } from '../shared/jobs/transaction.ts';
import type { Logger } from '../shared/lib/ports.ts';
import { logWith } from '../shared/lib/tracing.ts';
import { toStepJson } from '../shared/steps/journal.ts';
import { JobStopped, LeaseLost } from '../shared/worker/ending.ts';
import type { Lease } from '../shared/worker/store.ts';
import { starterOf } from './jobs.ts';
import type { JobsPorts } from './jobs.ts';

/** The SQLSTATEs that `leasehold.complete` raises with `p_raise`. */
const LEASE_LOST = 'LH004';
const ALREADY_COMPLETED = 'LH005';
const CANCEL_REQUESTED = 'LH008';

export interface AppAround extends JobsPorts {
  readonly env: Env;
  readonly enqueue: Enqueue;
  /** Shows what jobs write to their log. */
  readonly log: Logger;
}

/** Adds to the context of a job what comes from the app around it. */
export function extendContext(app: AppAround): NonNullable<Hooks['extendContext']> {
  return (context, { queue, type }) => ({
    env: app.env,
    enqueue: app.enqueue,
    log: logWith(app.log, {
      job_id: context.lease.jobId,
      queue,
      type,
      attempt: context.attempt,
    }),
    // Afterwards, `step` saves the result or the error as usual. The response tells it whether the transaction has committed.
    transaction: (name, db, run, options) =>
      context.step(
        name,
        async (step) =>
          await runTransaction(
            db,
            run,
            starterOf(app, await app.deps()),
            async (tx, result) => await tx.run(stepStatement(context.lease, step.name, result)),
          ),
        options,
      ),
    batch: (name, sql, queries) =>
      context.step(name, async (step) => {
        await runTransactionList(
          sql,
          queries,
          starterOf(app, await app.deps()),
          stepStatement(context.lease, step.name),
        );
      }),
    finish: async (db, run) => {
      const start = starterOf(app, await app.deps());
      await once(() =>
        runTransaction(db, run, start, (tx, result) => completeIn(tx, context.lease, result)),
      );
    },
    finishBatch: async (sql, queries, result) => {
      const start = starterOf(app, await app.deps());
      await once(() =>
        runTransactionList(sql, queries, start, completeStatement(context.lease, result)),
      );
    },
  });
}

/** Runs a transaction that ends the job, so its changes are never saved twice. */
async function once(transaction: () => Promise<unknown>): Promise<void> {
  try {
    await transaction();
  } catch (error) {
    // An earlier call of this attempt has committed, and only its response was lost. The changes of this call were rolled back.
    if (errorWithState(error, ALREADY_COMPLETED)) return;
    if (errorWithState(error, CANCEL_REQUESTED)) throw new JobStopped('cancelled');
    if (!errorWithState(error, LEASE_LOST)) throw error;
    throw new LeaseLost('Another worker may have this job. Your changes were rolled back.');
  }
}

/**
 * Ends the job as succeeded in your transaction. Your changes and the end of the job are committed together or not at all. Make
 * this the last statement. Until the commit, no other worker can take the job.
 *
 * @param result any JSON value. A result that cannot be stored is left out, and the job says why; your changes are still saved
 * @throws the error of the driver; the transaction is then aborted. The SQLSTATE is LH004 when the lease is lost, LH005
 * when this attempt has succeeded before, and LH008 when the job was cancelled
 */
export async function completeIn(
  transaction: Transaction,
  lease: Lease,
  result?: unknown,
): Promise<void> {
  await transaction.run(completeStatement(lease, result));
}

/**
 * Creates only the statement of `completeIn`, for a batch over HTTP. It fails when the job
 * cannot be completed, so that the whole transaction rolls back.
 *
 * @example const { text, values } = completeStatement(lease, { sent: true });
 */
export function completeStatement(lease: Lease, result?: unknown): Statement {
  const storable = toStorableResult(result);
  return {
    text: 'select outcome from leasehold.complete($1::text::uuid, $2::text, $3::text::bigint, $4::text::jsonb, $5::text, true)',
    values: [
      lease.jobId,
      lease.owner,
      lease.fencingToken,
      storable.result === undefined ? null : JSON.stringify(storable.result),
      storable.resultProblem ?? null,
    ],
  };
}

/**
 * Creates the last statement of a transaction that is a step. It fails if the step exists, the lease is lost or the job was
 * cancelled, so that the whole transaction rolls back.
 */
export function stepStatement(lease: Lease, name: string, result?: unknown): Statement {
  return {
    text: "select outcome from leasehold.save_step($1::text::uuid, $2::text, $3::text::bigint, $4::text, 'done', $5::text, 0, 0, true)",
    values: [lease.jobId, lease.owner, lease.fencingToken, name, toStepJson(name, result) ?? null],
  };
}
