/** Connects the worker in `shared/worker/` to the database, the handlers and the wake-ups. */
import { guardedFetch } from '../handlers/guarded-fetch.ts';
import { noteLocalEnd } from '../jobs/local-ends.ts';
import type { ClaimedJob } from '../leases/store.ts';
import { SUSPEND_GRACE_MS } from '../lib/limits.ts';
import type { ReportWithHints } from '../worker/report.ts';
import { createSqlStore } from '../worker/sql-store.ts';
import { Worker } from '../worker/worker.ts';
import type { WorkerOptions } from '../worker/worker.ts';
import { trackPoke } from './launches.ts';
import { createHandOver, withPassedSlot } from './pass-slot.ts';
import type { HandOver } from './pass-slot.ts';
import type { DispatchDeps, Task } from './platform.ts';
import { createSuccessorWaker } from './successors.ts';
import { onFailure } from './task-failure.ts';
import { wakeAndClaim } from './wake-and-claim.ts';
import { afterCommit, armBeforeClaim, armWithin, rememberWatchdog, wakeHere } from './wake-ups.ts';

/**
 * A worker that is started directly after an enqueue expects to claim a new job. If it gets a job older than this, the queue has
 * a backlog. The dispatcher may not know about that backlog, for example if the jobs were added through SQL.
 */
const OLD_JOB_MS = 10_000;

interface EndedJob extends ReportWithHints {
  readonly job: ClaimedJob;
}

/**
 * Runs jobs from one queue with a concurrency of 1, and returns their outcomes. A worker started by the dispatcher or by
 * `POST /v1/work` runs up to `jobsPerInvocation` jobs, within the host's budget. A worker started directly, such as after an
 * enqueue, runs just one.
 *
 * @param task.owner the lease owner. Only `POST /v1/work` sets this, and it passes the platform's worker name
 * @throws {LeaseholdError} if a claim fails
 */
export async function runWork(
  deps: DispatchDeps,
  task: Omit<Extract<Task, { task: 'work' }>, 'task'> & { readonly owner?: string },
): Promise<EndedJob[]> {
  const { config, handlers, platform } = deps;
  const { queue, launch_id: launchId } = task;
  const isPoke = launchId === undefined && task.owner === undefined;
  const ended: EndedJob[] = [];
  const failures: unknown[] = [];
  let isOld = false;
  let endPoke: (() => void) | undefined;
  const isUnwatched = launchId === undefined || task.is_passed === true;
  const mayPass = platform.passSlot && task.owner === undefined;
  const handOver = mayPass ? createHandOver(deps, task, () => worker.usedSteps) : undefined;
  if (task.watchdog_at !== undefined) rememberWatchdog(deps, task.watchdog_at);
  if (launchId === undefined) await armBeforeClaim(deps, queue);
  const worker: Worker = createWorker(deps, {
    ...task,
    handOver,
    concurrency: 1,
    deadline: platform.deadline(),
    mode: 'invocation',
    maxCalls: isPoke ? 1 : (config.jobsPerInvocation ?? 1),
    maxSteps: platform.maxSteps,
    onClaim: (job) => {
      if (isPoke) endPoke ??= trackPoke(deps);
      const claimedAt = job.run_deadline_at.getTime() - Number(job.run_remaining_ms);
      isOld = claimedAt - job.created_at.getTime() > OLD_JOB_MS;
      // A worker that was started by a poke expects a new job. If it got an old job instead, the queue probably has a backlog, so
      // wake the dispatcher. The exception is a job with an ordering key, which may be old only because it waited behind an
      // earlier job. In that case, we check for a backlog after the job ends.
      if (isPoke && isOld && job.ordering_key === null) wakeHere(deps, { dispatch: true });
      if (isUnwatched) armWithin(deps, Number(job.lease_remaining_ms));
    },
    // A workflow that pauses between steps needs a new worker. If there is no sign of a backlog, start that worker directly.
    // Otherwise let the dispatcher decide what runs next, so that long workflows can't starve other queues.
    isAlone: () => isPoke && !isOld,
    onEnd: (job, outcome) => ended.push({ ...outcome, job }),
    onClaimError: (error) => failures.push(error),
  });
  worker.wake(queue);
  await worker.idle();
  endPoke?.();
  if (failures.length > 0 && ended.length === 0) throw failures[0];
  // A limit may have prevented this worker from claiming its job or a full batch. Wake the dispatcher to find out when the
  // remaining jobs can start.
  const mayBeLeft = ended.length === 0 || handlers.getQueue(queue)?.jobsPerCall !== undefined;
  if ((isPoke || task.is_passed) && mayBeLeft) wakeHere(deps, { dispatch: true });
  await handOver?.finish(ended.find(({ nextQueue }) => nextQueue));
  return ended;
}

export interface SqlWorkerOptions extends Omit<
  WorkerOptions,
  'store' | 'getQueue' | 'onEnd' | 'onClaimError'
> {
  readonly owner?: string;
  /** The id of the record that was created when this worker was started. The worker's first claim deletes that record. */
  readonly launch_id?: string | undefined;
  readonly is_early?: boolean | undefined;
  /** Set if this worker may pass its slot on. */
  readonly handOver?: HandOver | undefined;
  readonly onClaim?: (first: ClaimedJob) => void;
  /**
   * Returns true if a job that pauses between steps may start its next worker directly, or false to
   * leave that to the dispatcher.
   */
  readonly isAlone?: () => boolean;
  readonly onEnd?: WorkerOptions['onEnd'];
  /** Called if a claim fails. By default, the error is logged and the dispatcher tries again. */
  readonly onClaimError?: WorkerOptions['onClaimError'];
}

/** Creates a worker that claims jobs from the app's database, in the queues that the app has handlers for. */
export function createWorker(deps: DispatchDeps, options: SqlWorkerOptions): Worker {
  const { handlers, platform, declared } = deps;
  const wake = (): void => wakeHere(deps, { dispatch: true });
  const { maxConcurrency } = deps.config;
  const store = createSqlStore(deps, {
    owner: options.owner ?? platform.workerName,
    invocationId: options.mode === 'invocation' ? deps.ids.uuidv7() : undefined,
    launchId: options.launch_id,
    isEarly: options.is_early,
    // A worker that runs several jobs passes its slot on only after the last.
    extendReport: (sql, slot) => {
      const isLast = options.maxCalls === 1 || worker.hasNoMoreJobs(slot.hasClaim ? 1 : 0);
      return withPassedSlot(deps, sql, slot, isLast ? options.handOver : undefined);
    },
    suspendGraceMs: deps.config.suspendGraceMs ?? platform.suspendGraceMs ?? SUSPEND_GRACE_MS,
    heldSteps: platform.heldSteps,
    guardClaim: (queue, claim) =>
      declared?.guardClaim?.(deps, { queue, declarer: platform.declarer, wake }, async (setting) =>
        declared.isRefused?.(queue) ? [] : await claim(setting),
      ) ?? claim(),
    onClaim: options.onClaim,
    wake: (changed) => afterCommit(deps, changed),
    keepAlive: (task) => platform.waitUntil(task),
  });
  const wakeSuccessors = createSuccessorWaker(deps, (caller) =>
    wakeAndClaim(deps.sql, worker, store, caller),
  );
  const worker: Worker = new Worker(
    { ...deps, fetch: guardedFetch(deps.outbound) },
    {
      mode: maxConcurrency === undefined ? 'own' : 'shared',
      detach: platform.detach,
      recovered: platform.recovered,
      liveJobs: platform.liveJobs,
      memoryBytes: platform.memoryBytes,
      onClaimError: (error, queue) =>
        platform.waitUntil(onFailure(deps, { task: 'work', queue }, error)),
      ...options,
      concurrency: Math.min(options.concurrency, maxConcurrency ?? Infinity),
      store,
      getQueue: (queue) => handlers.getQueue(queue),
      onEnd: (job, outcome) => {
        wakeSuccessors(job, outcome, options.isAlone?.());
        // If the job has ended, notify any `jobs.result` callers in this process. An outcome without a next run time usually
        // means that the job has ended. The exception is a job that is suspended while it waits for a limit.
        if (!outcome.runAt && outcome.outcome !== 'suspended') noteLocalEnd(job.job_id);
        options.onEnd?.(job, outcome);
      },
    },
  );
  return worker;
}
