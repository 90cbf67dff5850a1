/**
 * Implements `ctx.transaction` and `ctx.finish`, which record a step or complete the job in the same transaction as the app's
 * writes. Loaded on first use.
 */
import { errorWithState, isList } from '../database/adapters.ts';
import type { NeonHttp, Statement, Transaction } from '../database/adapters.ts';
import { JobStopped } from '../jobs/errors.ts';
import { toStorableResult } from '../jobs/payload.ts';
import type { HeldLease } from '../leases/held-lease.ts';
import type { Lease } from '../leases/store.ts';
import { waitAtMost } from '../lib/async.ts';
import { webTimer } from '../lib/web-ports.ts';
import { toStepValue } from '../steps/result.ts';
import { leaseLost, runIsolated } from './isolation.ts';
import type { Writer } from './isolation.ts';
import { runTransaction, runTransactionList } from './transaction.ts';
import type { Work } from './transaction.ts';

/** The SQLSTATEs that `leasehold.complete` raises when `p_raise` is true. */
const LEASE_LOST = 'LH004';
const ALREADY_COMPLETED = 'LH005';
const CANCEL_REQUESTED = 'LH008';

const CONCURRENT_FLUSH_MS = 2000;

/** The attempt that holds the lease. See `AttemptControl` for `flush` and `skipOutput`. */
interface Holder extends Writer {
  readonly skipOutput: () => void;
}

/** The leases for which `finish` has already been called, used to detect a retry. */
const FINISHING = new WeakSet<Lease>();

/**
 * Runs the app's transaction, and records the step as part of it. If this throws, the commit may still have succeeded. The caller
 * finds out in its next database call, when it reads the step's row or tries to save the step's error.
 */
export async function commitStep(
  holder: Holder,
  db: unknown,
  work: Work,
  name: string,
): Promise<unknown> {
  const { clock } = holder.ports;
  const startedAt = clock.now();
  await holder.flush();
  return await commit(holder, db, work, (result) =>
    stepStatement(holder.lease, name, result, clock.now() - startedAt),
  );
}

/** Runs a transaction that also completes the job, so that the app's writes can never be committed twice. */
export async function finish(
  holder: Holder,
  db: unknown,
  work: Work,
  resultOfList: unknown,
): Promise<never> {
  const { lease } = holder;
  const isRepeat = FINISHING.has(lease);
  FINISHING.add(lease);
  let value = resultOfList;
  await holder.flush(true);
  try {
    await commit(holder, db, work, (result = resultOfList) =>
      completeStatement(lease, (value = result)),
    );
  } catch (error) {
    const isCompleted = errorWithState(error, ALREADY_COMPLETED) !== undefined;
    if (!isCompleted && !errorWithState(error, LEASE_LOST)) throw error;
    // If the handler is retrying `finish`, treat "already completed" as success. The first call committed, but its response was
    // lost.
    if (!isCompleted || !isRepeat) throw leaseLost();
  }
  // The transaction has completed the job, so give up the lease to keep the worker from completing it again. Suppose that a
  // failover lost our commit. A second completion would then mark the job as done even though the app's writes are gone.
  lease.giveUp();
  return value as never;
}

async function commit(
  holder: Holder,
  db: unknown,
  work: Work,
  getLast: (result?: unknown) => Statement,
): Promise<unknown> {
  const { lease, flush, skipOutput, hooks } = holder;
  const end = async (tx: Transaction, result: unknown): Promise<void> => {
    // Flush the output with a timeout. This transaction may be holding the pool's last connection, in which case the flush would
    // deadlock.
    const flushing = flush();
    if (
      flushing &&
      (await waitAtMost(webTimer, CONCURRENT_FLUSH_MS, () => flushing)).kind !== 'value'
    )
      skipOutput();
    for (const statement of asConnectionUser(getLast(result))) await tx.run(statement);
    lease.isCommitting = true;
  };
  return await runIsolated(holder, () =>
    isList(work)
      ? runTransactionList(db as NeonHttp, work, hooks, asConnectionUser(getLast()))
      : runTransaction(db, (tx) => work(tx), { ...hooks, isFenced: true }, end).finally(
          () => (lease.isCommitting = false),
        ),
  ).catch((error: unknown) => {
    throw errorWithState(error, CANCEL_REQUESTED) ? new JobStopped('cancelled') : error;
  });
}

/**
 * Wraps a statement so that it runs as the user that the connection logged in as. An app that uses row-level security may have
 * switched to a role that can't complete jobs. This returns two statements:
 * - The first leaves the app's role. It must be separate, because Postgres checks privileges before a statement runs.
 * - The second does our work and restores the role, so that the app's deferred triggers run under it.
 */
function asConnectionUser({ text, values }: Statement): Statement[] {
  return [
    { text: LEAVE_ROLE, values: [] },
    { text: text.replace(' from ', `, ${RESTORE_ROLE} from `), values },
  ];
}

/**
 * Saves the current role. If that role isn't allowed to call `complete`, switches to the login user by setting the role to null.
 * We don't always switch, because some pools log in as an unprivileged user and then set a more privileged role.
 */
const LEAVE_ROLE = `select case
  when pg_catalog.set_config('leasehold.role', pg_catalog.current_setting('role'), true) = 'none' then null
  when not exists (
    select from pg_catalog.pg_proc p
    where p.proname = 'complete' and p.pronamespace = pg_catalog.to_regnamespace('leasehold')
      and pg_catalog.has_function_privilege(p.oid, 'execute')
  ) then pg_catalog.set_config('role', null, true) end as role`;
const RESTORE_ROLE = `pg_catalog.set_config('role', pg_catalog.current_setting('leasehold.role'), true)`;

/**
 * Builds the statement that completes the job. Run it last in the transaction. It raises an error if the job can't be completed,
 * which rolls back the whole transaction.
 *
 * @example const { text, values } = completeStatement(lease, { sent: true });
 */
export function completeStatement(lease: Lease, result?: unknown): Statement {
  const storable = toStorableResult(result);
  return {
    text: 'select outcome from leasehold.complete($1::text::uuid, $2::text, $3::text::bigint, $4::text::jsonb, $5::text, true, p_result_types => $6::text::jsonb, p_claim_id => $7::text::uuid, p_seen => $8::text::jsonb)',
    values: [
      lease.jobId,
      lease.owner,
      lease.fencingToken,
      storable.result === undefined ? null : JSON.stringify(storable.result),
      storable.resultProblem ?? null,
      storable.resultTypes === undefined ? null : JSON.stringify(storable.resultTypes),
      ...toFence(lease),
    ],
  };
}

/**
 * Builds the statement that records a step. Run it last in the transaction. It raises an error if the step already exists, the
 * lease was lost or the job was cancelled, which rolls back the whole transaction.
 */
export function stepStatement(lease: Lease, name: string, result?: unknown, tookMs = 0): Statement {
  const { result: text, result_types: types = null } = toStepValue(name, result);
  return {
    text: "select outcome from leasehold.save_step($1::text::uuid, $2::text, $3::text::bigint, $4::text, 'done', $5::text, 0, $9::text::int, true, $6::text, p_claim_id => $7::text::uuid, p_seen => $8::text::jsonb)",
    values: [
      lease.jobId,
      lease.owner,
      lease.fencingToken,
      name,
      text,
      types,
      ...toFence(lease),
      String(Math.round(tookMs)),
    ],
  };
}

/**
 * Returns the `p_claim_id` and `p_seen` arguments, which the database uses to verify the lease. They can be null if the job was
 * claimed in plain SQL or over HTTP.
 */
function toFence({ claim_id, seen }: Lease & Partial<HeldLease>): (string | null)[] {
  return [claim_id ?? null, seen ? JSON.stringify(seen) : null];
}
