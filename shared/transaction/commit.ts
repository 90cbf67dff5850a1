/** `ctx.transaction` and `ctx.finish`: a step, or the end of the job, commits with the app's rows. It loads on first use. */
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

/** The SQLSTATEs that `leasehold.complete` raises with `p_raise`. */
const LEASE_LOST = 'LH004';
const ALREADY_COMPLETED = 'LH005';
const CANCEL_REQUESTED = 'LH008';

const CONCURRENT_FLUSH_MS = 2000;

/** `AttemptControl` explains the functions for output. */
interface Holder extends Writer {
  readonly skipOutput: () => void;
}

/** The leases under which `finish` was called before. */
const FINISHING = new WeakSet<Lease>();

/** Afterwards, the step reads its row or saves its error. The response tells it whether the transaction has committed. */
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

/** Runs a transaction that ends the job, so its changes are never saved twice. */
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
    // If the handler has retried `finish`, "already completed" is a success: the first call committed, but lost its response.
    if (!isCompleted || !isRepeat) throw leaseLost();
  }
  // If a failover loses this commit, the worker's own report must not end the job without the app's rows.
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
    // The transaction may hold the last connection of the pool, so the wait for the output has a limit.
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
 * For row level security, the app may have switched to a role that must not end jobs. So we leave that role for our statement,
 * and return to it for the app's deferred triggers. Postgres checks rights before a statement runs, so this takes two.
 */
function asConnectionUser({ text, values }: Statement): Statement[] {
  return [
    { text: LEAVE_ROLE, values: [] },
    { text: text.replace(' from ', `, ${RESTORE_ROLE} from `), values },
  ];
}

/** A role that has the right stays, because a pool may set it for a user who has none. A null value means `reset role`. */
const LEAVE_ROLE = `select case
  when pg_catalog.set_config('leasehold.role', pg_catalog.current_setting('role'), true) = 'none' then null
  when not exists (
    select from pg_catalog.pg_proc p
    where p.proname = 'complete' and p.pronamespace = pg_catalog.to_regnamespace('leasehold')
      and pg_catalog.has_function_privilege(p.oid, 'execute')
  ) then pg_catalog.set_config('role', null, true) end as role`;
const RESTORE_ROLE = `pg_catalog.set_config('role', pg_catalog.current_setting('leasehold.role'), true)`;

/**
 * Creates the last statement of a transaction that ends the job. It fails when the job
 * cannot be completed, so that the whole transaction rolls back.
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
 * Creates the last statement of a transaction that is a step. It fails if the step exists, the lease is lost or the job was
 * cancelled, so that the whole transaction rolls back.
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

/** A lease that was claimed by plain SQL or over HTTP has neither. */
function toFence({ claim_id, seen }: Lease & Partial<HeldLease>): (string | null)[] {
  return [claim_id ?? null, seen ? JSON.stringify(seen) : null];
}
