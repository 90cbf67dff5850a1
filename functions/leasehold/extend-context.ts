import { errorWithState } from '../../shared/database/transaction.ts';
import type { Env, Hooks } from '../../shared/jobs/context.ts';
import type { Enqueue } from '../../shared/jobs/enqueue.ts';
import { runTransaction, runTransactionList } from '../../shared/jobs/transaction.ts';
import type { Log } from '../../shared/lib/ports.ts';
import { logWith } from '../../shared/lib/tracing.ts';
import { completeIn, completeStatement } from '../../shared/transaction/complete-in-transaction.ts';
import { stepStatement } from '../../shared/transaction/step-in-transaction.ts';
import { JobStopped, LeaseLost } from '../../shared/worker/ending.ts';
import { starterOf } from '../jobs.ts';
import type { JobsPorts } from '../jobs.ts';

/** The SQLSTATEs that `leasehold.complete` raises with `p_raise`. */
const LEASE_LOST = 'LH004';
const ALREADY_COMPLETED = 'LH005';
const CANCEL_REQUESTED = 'LH008';

export interface AppAround extends JobsPorts {
  readonly env: Env;
  readonly enqueue: Enqueue;
  /** Shows what jobs write to their log. */
  readonly log: Log;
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
