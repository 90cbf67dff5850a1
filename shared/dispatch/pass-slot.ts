/**
 * When jobs are waiting for a slot, the worker that frees one can *pass it on*: the statement of its report chooses the next queue,
 * and the worker then starts the next invocation itself. Otherwise the slot would stand empty while the worker woke the dispatcher,
 * and the dispatcher polled and launched. For short jobs, that takes longer than the job.
 *
 * The dispatcher may sleep throughout such a chain of workers. So each hand-over makes sure that a watchdog will wake it, in case
 * the next worker never starts. `migrations/routines/dispatch/pass_slot.sql` has the rules for choosing.
 */
import { classifyError } from '../database/errors.ts';
import type { ClaimedJob } from '../leases/store.ts';
import { errorFields } from '../lib/errors.ts';
import { DEFAULT_MAX_CONCURRENCY } from '../lib/limits.ts';
import type { Sql, SqlOptions, SqlValue } from '../lib/ports.ts';
import { drawSeed, LAUNCH_MS } from './launches.ts';
import type { DispatchDeps } from './platform.ts';
import { armWithin } from './wake-ups.ts';

/** After a longer job, the wait for the dispatcher hardly counts, and its launches cost less. */
const SHORT_JOB_MS = 1000;
/** With this many workers, each of the dispatcher's passes fills several slots, which is as fast and costs less. */
const MANY_WORKERS = 32;
/** The watchdog fires a little after the launch is overdue, because only then can the dispatcher replace it. */
const WATCHDOG_MS = LAUNCH_MS + 1000;

interface Slot {
  /** The jobs of the claim that took the slot. */
  readonly claimed: readonly ClaimedJob[];
  /** How long the handler ran. */
  readonly runMs: number;
  /** The id for the next worker's launch, if this worker may pass its slot on. */
  readonly nextLaunchId: string | undefined;
}

/**
 * If other jobs may be waiting for this slot, extends the statement of a success so that it also decides who gets the slot. Its
 * rows then gain the columns of `leasehold.pass_slot`.
 */
export function withPassedSlot(
  { config, handlers, log, platform, random }: DispatchDeps,
  sql: Sql,
  { claimed: [job, another], runMs, nextLaunchId }: Slot,
): Sql {
  // A batch keeps its slot until its last job has ended.
  const launchId = another === undefined && runMs < SHORT_JOB_MS ? nextLaunchId : undefined;
  if (!job?.is_limited && !(launchId && job?.ordering_key)) return sql;
  const args = [
    JSON.stringify(handlers.queues),
    config.maxConcurrency ?? DEFAULT_MAX_CONCURRENCY,
    launchId ?? null,
    // During a hand-over, two invocations overlap. They must fit the host's quota, like those of a wake-up.
    Math.floor(Math.min(MANY_WORKERS, platform.maxWakingWorkers ?? Infinity)),
    drawSeed(random),
  ];
  const query = async (text: string, values: readonly SqlValue[], options?: SqlOptions) => {
    const [served, slots, id, few, seed] = args.map((_, at) => `$${values.length + at + 1}`);
    // A worker that has lost its lease has no slot to pass on. Reading the outcome also makes the report run first.
    const extended = `with reported as materialized (${text})
      select * from reported, leasehold.pass_slot(${served}::jsonb, ${slots}::int,
        (select ${id}::uuid from reported having bool_and(outcome = 'succeeded')), ${few}::int, ${seed}::int)`;
    try {
      return await sql.query(extended, [...values, ...args], options);
    } catch (error) {
      // The routine catches its own errors, but not a statement timeout or a missing privilege. If Postgres has rejected the
      // statement, send the report by itself. If that fails too, the report was at fault.
      const { sqlState, fault } = classifyError(error);
      if (sqlState === undefined || fault === 'connection') throw error;
      const rows = await sql.query(text, values, options);
      log.warn('slot_not_passed', errorFields(error));
      return rows.map((row) => ({ ...row, more_due: true }));
    }
  };
  return { query: query as Sql['query'] };
}

/**
 * Starts the worker that `leasehold.pass_slot` has recorded a launch for.
 *
 * @throws {Error} if it isn't certain that the task was sent
 */
export async function passSlot(deps: DispatchDeps, queue: string, launchId: string): Promise<void> {
  // The next worker may run in another process. If we tell it of our watchdog, it needn't set another one.
  const watchdog_at = armWithin(deps, WATCHDOG_MS);
  await deps.platform.passSlot?.({
    task: 'work',
    queue,
    launch_id: launchId,
    is_passed: true,
    watchdog_at,
  });
}
