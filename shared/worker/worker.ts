/**
 * The worker claims jobs, runs them and reports them. It is the one loop for every platform, and for the HTTP
 * client's `work`. It never polls: its owner calls `wake` when a queue may have due jobs.
 *
 * The life of one job:
 * 1. `wake` marks its queue as due. The worker claims from it until a claim returns fewer jobs than it asked for.
 * 2. `#sendClaims` asks the ledger what to claim. `#claim` gets those jobs from the store (`leases/store.ts`), each with a
 *    lease. `#holdBack` sets a job aside if code from its earlier lease still runs here (`live-code.ts`).
 * 3. `toCalls` groups them into calls of one job, or of many with `runBatch` (`batch.ts`). `#accept` gives each call a slot.
 * 4. `#start` creates an `Attempt` for each job (`attempt.ts`), which runs the handler and renews the lease.
 * 5. When the handler ends, `#free` gives the slot to the next call. Meanwhile the attempt reports (`wrap-up.ts`).
 *
 * This file is the mechanism. Which queue, and how many jobs, is decided in `policy.ts`, from the counts of `ledger.ts`.
 * A long-running process has one worker with many slots. A serverless invocation has its own, with one slot and a deadline.
 */
import type { JobDefinition } from '../handlers/define-job.ts';
import type { GuardedFetch } from '../handlers/guarded-fetch.ts';
import type { QueueJobs } from '../handlers/registry.ts';
import { Interruption, SHUTTING_DOWN } from '../leases/handler-result.ts';
import { leaseAtMost } from '../leases/lease.ts';
import type { ClaimedJob, Store } from '../leases/store.ts';
import { inParallel, waitAtMost } from '../lib/async.ts';
import { afterMicrotask } from '../lib/batcher.ts';
import { HANDLER_GRACE_MS, MAX_CLAIM_BATCH, MIN_SECONDS_PER_JOB } from '../lib/limits.ts';
import type { Ids, WaitPorts } from '../lib/ports.ts';
import { createJobLog } from './attempt-output.ts';
import { Attempt } from './attempt.ts';
import type { AttemptDeps, AttemptInput } from './attempt.ts';
import { createBatchCall } from './batch.ts';
import type { BatchCall } from './batch.ts';
import { isChild, isLastAttempt, Ledger } from './ledger.ts';
import type { LedgerOptions, Queue, QueueHints, SentClaim } from './ledger.ts';
import { holdLease } from './live-code.ts';
import type { LiveJobs } from './live-code.ts';
import { createCompleter, report } from './report.ts';
import type { Completer, ReportResult } from './report.ts';

/** A job that has waited this long for a slot is released. */
const MAX_WAIT_MS = 1000;
/** Workers on Cloudflare have six connections, and running jobs need some of them. */
const RELEASES_AT_ONCE = 3;
/** The signals of running jobs fire this long before `stop` times out. */
const STOP_NOTICE_MS = 1000;
/** Shown in the history of a released job. */
const NOT_STARTED = 'The job was prefetched, but no slot became free in time.';
const STILL_RAN = 'Code from an earlier lease was still running in this process.';

interface WorkerPorts extends WaitPorts {
  readonly ids: Ids;
  readonly fetch: GuardedFetch;
}

export interface WorkerOptions extends LedgerOptions {
  readonly store: Store;
  /** Shared by all workers of a process. Default: this worker knows only its own. */
  readonly liveJobs?: LiveJobs | undefined;
  /** How many steps its jobs may run together. Default: no limit. */
  readonly maxSteps?: number | undefined;
  /** Called after the report of each claimed job, even a job that never started. Must not throw. */
  readonly onEnd: (job: ClaimedJob, outcome: ReportResult) => void;
  /** The worker leaves the queue alone until the next `wake`. Must not throw. */
  readonly onClaimError: (error: unknown, queue: string) => void;
  /** Runs a function after all that is ready to run now, as `setImmediate` does. Default: as a microtask. */
  readonly defer?: (run: () => void) => void;
  /** Runs a function outside of the caller's asynchronous context, so that handlers inherit nothing from a request. */
  readonly detach?: (<Value>(run: () => Value) => Value) | undefined;
}

/** The jobs for one call of a handler. */
interface HandlerCall {
  readonly queue: Queue;
  /** Undefined: this deployment does not know the type. */
  readonly definition: JobDefinition | undefined;
  readonly jobs: ClaimedJob[];
  readonly claimSentAt: number;
  /** It had no slot when its claim returned, so the parent of a job may have been cancelled since. */
  hasWaited?: true;
}

/**
 * @example
 * const worker = new Worker(ports, { concurrency: 10, store, getQueue, onEnd, onClaimError });
 * worker.wake('emails');
 * await worker.idle();
 */
export class Worker {
  readonly #options: WorkerOptions;
  readonly #ids: Ids;
  readonly #deps: AttemptDeps;
  readonly #defer: (run: () => void) => void;
  readonly #stopping = new AbortController();
  readonly #ledger: Ledger;
  readonly #complete: Completer;
  readonly #claims = new Set<Promise<void>>();
  /** Not a `Set`: its outgrown tables would keep ended attempts alive until V8's next full collection. */
  readonly #attempts: Attempt[] = [];
  /** Each of these ends the wait of a job that is held back. */
  readonly #heldBack = new Set<() => void>();
  /** Prefetched calls, which have no slot yet. */
  #waiting: HandlerCall[] = [];
  /** Cancels the timer that releases them. */
  #cancelWait: (() => void) | undefined;
  /** The slots in use. */
  #running = 0;
  #willClaim = false;
  /** Counts what `idle` waits for. */
  #pending = 0;
  #whenIdle: (() => void)[] = [];

  constructor({ clock, timer, log, ids, fetch }: WorkerPorts, options: WorkerOptions) {
    const { deadline = Infinity, maxSteps } = options;
    const shared = {
      deadline,
      stepBudget: { left: maxSteps ?? Infinity, isLimited: maxSteps !== undefined },
      stopping: this.#stopping.signal,
      liveJobs: options.liveJobs ?? new Map(),
    };
    this.#options = options;
    this.#ids = ids;
    this.#deps = { clock, timer, log, fetch, ...shared };
    this.#defer = options.defer ?? afterMicrotask;
    this.#complete = createCompleter(options.store, timer, this.#defer);
    this.#ledger = new Ledger(clock, options);
  }

  /** Says that a queue may have due jobs. */
  wake(name: string, hints?: QueueHints): void {
    this.#ledger.wake(name, hints);
    this.#claimSoon();
  }

  /** Resolves when the worker has nothing left to claim, to run or to report. */
  async idle(): Promise<void> {
    if (this.#pending > 0) await new Promise<void>((resolve) => this.#whenIdle.push(resolve));
  }

  /**
   * Graceful shutdown: starts no further job or step, and waits for running handlers. Shortly before the timeout, their signals
   * fire. A job whose handler then ends is released. One that still runs keeps its lease until that expires.
   */
  async stop(timeoutMs: number): Promise<void> {
    const { timer, stepBudget } = this.#deps;
    this.#stopping.abort(new Interruption(SHUTTING_DOWN));
    stepBudget.left = 0; // Running jobs pause at their next step.
    this.#release(this.#takeWaiting(), SHUTTING_DOWN.reason);
    for (const end of this.#heldBack) end();
    const noticeMs = Math.min(STOP_NOTICE_MS, timeoutMs / 2);
    await waitAtMost(timer, timeoutMs - noticeMs, () => this.idle());
    for (const attempt of this.#attempts) attempt.interrupt();
    await waitAtMost(timer, noticeMs, () => this.idle());
  }

  /** Claims soon, but not at once, so that jobs that end together share one claim. */
  #claimSoon(): void {
    if (this.#willClaim) return;
    this.#willClaim = true;
    this.#pending += 1;
    this.#defer(() => {
      this.#willClaim = false;
      this.#sendClaims();
      this.#untrack();
    });
  }

  #untrack(): void {
    this.#pending -= 1;
    if (this.#pending === 0) for (const resolve of this.#whenIdle.splice(0)) resolve();
  }

  /** Makes `idle` wait for a task, which must not reject. */
  #track(task: Promise<unknown>): void {
    this.#pending += 1;
    void task.then(() => this.#untrack());
  }

  #sendClaims(): void {
    while (!this.#deps.stopping.aborted && this.#deps.stepBudget.left > 0) {
      const claim = this.#ledger.beginClaim();
      if (claim === undefined) return;
      const claiming = this.#claim(claim).then(() => {
        this.#claims.delete(claiming);
        this.#claimSoon();
      });
      this.#claims.add(claiming);
      this.#track(claiming);
    }
  }

  /** Never rejects. */
  async #claim(claim: SentClaim): Promise<void> {
    const { clock, stopping } = this.#deps;
    const { store, deadline, onClaimError } = this.#options;
    const { queue, limit, recovered, isPrefetch } = claim;
    const request = {
      queue: queue.name,
      claim_id: this.#ids.uuidv7(),
      limit,
      lease_seconds: queue.jobs.leaseSeconds,
      lease_at_most: deadline === undefined ? undefined : leaseAtMost(clock.now(), deadline),
      // `claim` returns only as many jobs as fit into the lease one after another. Ours run concurrently, so ask for the
      // minimum.
      seconds_per_job: MIN_SECONDS_PER_JOB,
      recovered,
      // With `prefetch: false`, we learn whether the queue still has jobs on their last attempt. Other claims skip that check.
      prefetch: isPrefetch || (queue.lastJobs === 'last_attempts' ? false : undefined),
    };
    const claimed = await store.claim(request, stopping).catch((error: unknown): undefined => {
      onClaimError(error, queue.name);
    });
    for (const job of claimed?.jobs ?? []) job.claim_id = request.claim_id;
    const jobs = claimed?.jobs.filter((job) => !this.#holdBack(job, claimed.sentAt)) ?? [];
    const calls = claimed && jobs.length > 0 ? toCalls(queue, jobs, claimed.sentAt) : [];
    this.#ledger.endClaim(claim, claimed, calls.length, jobs);
    this.#accept(calls, isPrefetch);
  }

  /**
   * Returns whether code of this job still runs here. If so, the job waits without a slot, and is then released, so that its next
   * claim has the whole time limit.
   */
  #holdBack(job: ClaimedJob, claimSentAt: number): boolean {
    const { clock, liveJobs, stopping } = this.#deps;
    const { store, onEnd } = this.#options;
    const code = liveJobs?.get(job.job_id);
    if (code === undefined || clock.now() >= code.until || stopping.aborted) return false;
    const log = createJobLog(this.#deps.log, job);
    log.info('job_held_back', { reason: STILL_RAN });
    const held = holdLease(code, { ...this.#deps, log, job, claimSentAt, store }, this.#heldBack);
    this.#track(
      held.then(async () => {
        onEnd(job, await this.#sendRelease(job, STILL_RAN));
        this.wake(job.queue);
      }),
    );
    return true;
  }

  /** Starts the claimed calls, and queues those that have no slot yet. */
  #accept(calls: HandlerCall[], isPrefetch: boolean): void {
    if (this.#deps.stopping.aborted) return this.#release(calls, SHUTTING_DOWN.reason);
    // A crash costs each claimed job an attempt, and could kill a prefetched job that is on its last attempt. So such a job never
    // waits. It can lack a slot only after a long poll, or if a claim for `runBatch` needs several calls.
    const last = calls.filter(({ jobs }) => jobs.some(isLastAttempt));
    const others = last.length === 0 ? calls : calls.filter((call) => !last.includes(call));
    const freeSlots = this.#ledger.countUsableSlots() - this.#running;
    for (const call of last.slice(0, freeSlots)) this.#start(call);
    this.#release(last.slice(freeSlots), NOT_STARTED);
    // Slots were kept for a claim without prefetch, so its calls go first.
    if (isPrefetch) this.#waiting.push(...others);
    else this.#waiting.unshift(...others);
    this.#fillSlots();
    // `#start` has read this flag already for calls that got a slot, so it only affects those that wait.
    for (const call of others) call.hasWaited = true;
    if (this.#waiting.length > 0 && this.#cancelWait === undefined) this.#watchWaiting(MAX_WAIT_MS);
  }

  /** Releases all waiting calls when the oldest has waited too long, so that other workers can run them. */
  #watchWaiting(afterMs: number): void {
    const { clock, timer } = this.#deps;
    this.#cancelWait = timer.after(afterMs, () => {
      const waitedMs = clock.now() - (this.#waiting[0]?.claimSentAt ?? 0);
      if (waitedMs >= MAX_WAIT_MS) this.#release(this.#takeWaiting(), NOT_STARTED);
      else this.#watchWaiting(MAX_WAIT_MS - waitedMs);
    });
  }

  #fillSlots(): void {
    while (this.#running < this.#ledger.countUsableSlots()) {
      const call = this.#waiting.shift();
      if (call === undefined) break;
      this.#start(call);
    }
    if (this.#waiting.length === 0 && this.#cancelWait !== undefined) this.#takeWaiting();
  }

  #takeWaiting(): HandlerCall[] {
    this.#cancelWait?.();
    this.#cancelWait = undefined;
    return this.#waiting.splice(0);
  }

  /** Takes a slot, and starts an attempt for each job of the call. */
  #start(call: HandlerCall): void {
    const { queue, definition, jobs, claimSentAt } = call;
    const { store, detach } = this.#options;
    const batchCall = definition?.runBatch && createBatchCall(jobs.map(getId), this.#deps.stopping);
    const onHandled = this.#takeSlot(call, batchCall);
    for (const job of jobs) {
      const attempt = new Attempt(this.#deps, {
        job,
        definition,
        queue: queue.jobs,
        store,
        complete: this.#complete,
        claimSentAt,
        mustConfirm: call.hasWaited && isChild(job),
        batchCall,
        onHandled,
      });
      this.#attempts.push(attempt);
      this.#pending += 1;
      void (detach ? detach(() => attempt.run()) : attempt.run()).then((outcome) => {
        this.#attempts.splice(this.#attempts.indexOf(attempt), 1);
        this.#end(queue, job, outcome);
        this.#untrack();
      });
    }
  }

  /** Returns the function that each attempt of the call runs before its report. The last one frees the slot. */
  #takeSlot(
    call: HandlerCall,
    batchCall: BatchCall | undefined,
  ): NonNullable<AttemptInput['onHandled']> {
    const startedAt = this.#deps.clock.now();
    let unhandled = call.jobs.length;
    /** A handler that has ignored its signal. */
    let runaway: Promise<unknown> | undefined;
    this.#running += 1;
    return (stillRunning, hasLease) => {
      this.#ledger.beginReport();
      // The dispatcher counts invocations by their leases, so once we have no lease, it may have given our slot to another invocation.
      if (!hasLease) this.#ledger.stopClaiming();
      runaway ??= stillRunning;
      unhandled -= 1;
      if (unhandled > 0) return undefined;
      // `runBatch` may also go on after it has given each job an outcome.
      const rest = batchCall?.running() ?? runaway;
      if (rest === undefined) return this.#free(call.queue, startedAt);
      // `idle` and `stop` wait for the rest of a batch, but not for a runaway.
      const until = runaway && this.#deps.stopping;
      const held = this.#holdSlot(call, rest, until).then(() => this.#free(call.queue, startedAt));
      if (runaway === undefined) this.#track(held);
      return undefined;
    };
  }

  /** A handler that goes on after its attempt keeps its slot for a grace period, or until `until` fires. */
  async #holdSlot(
    { jobs: [job] }: HandlerCall,
    rest: Promise<unknown>,
    until?: AbortSignal,
  ): Promise<void> {
    const { timer, log } = this.#deps;
    // An invocation may end before such a handler does, so it takes no further job.
    this.#ledger.stopClaiming();
    const waited = await waitAtMost(timer, HANDLER_GRACE_MS, () => rest, until);
    if (waited.kind === 'timeout' && job) createJobLog(log, job).error('handler_abandoned');
  }

  /** Frees the slot of a call. Returns what its report must wait for. */
  #free(queue: Queue, startedAt: number): Promise<unknown> | undefined {
    this.#ledger.endCall(queue, this.#deps.clock.now() - startedAt);
    this.#running -= 1;
    this.#fillSlots();
    if (this.#options.mode !== 'invocation') {
      this.#claimSoon();
      return undefined;
    }
    // The dispatcher counts invocations by their leases. Claim before the report, or a poll in between would see a free slot.
    this.#sendClaims();
    return this.#claims.size > 0 ? Promise.all(this.#claims) : undefined;
  }

  /** Releases calls that have not started. That spends no attempt. If it fails, the job is due again when its lease ends. */
  #release(calls: readonly HandlerCall[], reason: string): void {
    if (calls.length === 0) return;
    const jobs = calls.flatMap(({ queue, jobs: ofCall }) => {
      this.#ledger.endCall(queue);
      return ofCall.map((job) => ({ job, queue }));
    });
    const released = inParallel(jobs, RELEASES_AT_ONCE, async ({ job, queue }) => {
      this.#ledger.beginReport();
      this.#end(queue, job, await this.#sendRelease(job, reason));
      this.wake(queue.name);
    });
    this.#track(released);
  }

  #sendRelease(lease: ClaimedJob, reason: string): Promise<ReportResult> {
    const log = createJobLog(this.#deps.log, lease);
    const input = { log, lease, store: this.#options.store, complete: this.#complete };
    return report({ ...this.#deps, ...input, getUntil: () => 0 }, { kind: 'released', reason });
  }

  /** Runs after the report of each job. */
  #end(queue: Queue, job: ClaimedJob, outcome: ReportResult): void {
    this.#options.onEnd(job, outcome);
    if (this.#ledger.endReport(queue, job)) this.#claimSoon();
  }
}

/** Jobs with the same `runBatch` share a call. Every other job has its own. */
function toCalls(queue: Queue, jobs: readonly ClaimedJob[], claimSentAt: number): HandlerCall[] {
  const calls = new Map<object, HandlerCall>();
  for (const job of jobs) {
    const definition = queue.jobs.find(job.type);
    // A last retry runs alone, because another job in its batch may have caused its earlier failures.
    const isLastRetry =
      job.attempt > 1 && (job.recovered ? isLastAttempt(job) : job.attempt >= job.max_attempts);
    const key = definition?.runBatch === undefined || isLastRetry ? job : definition;
    const call = calls.get(key);
    if (call === undefined) calls.set(key, { queue, definition, jobs: [job], claimSentAt });
    else call.jobs.push(job);
  }
  const all = [...calls.values()];
  adaptJobsPerCall(queue.jobs, all);
  return all;
}

/** A claim for `runBatch` has one slot. If its jobs needed several calls, the next claim takes fewer; otherwise twice as many. */
function adaptJobsPerCall(queue: QueueJobs, calls: readonly HandlerCall[]): void {
  if (queue.jobsPerCall === undefined) return;
  queue.jobsPerCall =
    calls.length > 1
      ? Math.max(...calls.map(({ jobs }) => jobs.length))
      : Math.min(2 * queue.jobsPerCall, queue.batchSize ?? MAX_CLAIM_BATCH);
}

function getId(job: ClaimedJob): string {
  return job.job_id;
}
