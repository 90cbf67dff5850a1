/**
 * The worker claims jobs, runs them and reports them. It is the one loop for every platform, and for the HTTP
 * client's `work`. It never polls: its owner calls `wake` when a queue may have due jobs.
 *
 * The way of one job:
 * 1. `wake` marks its queue as due. The worker claims from it until a claim returns fewer jobs than it asked for.
 * 2. `#sendClaims` picks a due queue and a number of jobs. `#claim` gets them from the store (`store.ts`), each with a lease.
 * 3. `#accept` groups them into calls. A call is one job, or many with `runBatch` (`batch.ts`). Each call needs one slot.
 * 4. `#start` creates an `Attempt` for each job (`attempt.ts`). It runs the handler, and renews the lease (`lease.ts`).
 * 5. When the handler ends, `#free` gives the slot to the next call. Meanwhile the attempt reports (`wrap-up.ts`).
 *
 * Three rules decide what it claims:
 * - Fairness. The next free slot goes to the queue that has the fewest slots for its weight. So no backlog starves another queue.
 * - Claiming ahead. Fast jobs would mostly wait for claims. So the worker also claims what will get a slot within about 25 ms.
 * - Recovered jobs. A job whose lease has expired before may be one that kills its process, and a crash costs each job of
 *   that process an attempt. So a recovered job on its last attempt shares the process with no other recovered job.
 *
 * A long-lived process has one worker with many slots. A serverless invocation has its own, with one slot, a deadline, and the
 * rules of `invocation.ts`.
 */
import type { JobDefinition } from '../jobs/define-job.ts';
import type { QueueJobs } from '../jobs/registry.ts';
import { inParallel, waitAtMost } from '../lib/async.ts';
import {
  HANDLER_GRACE_MS,
  MAX_CLAIM_BATCH,
  MIN_SECONDS_PER_JOB,
  REPORT_MARGIN_MS,
} from '../lib/limits.ts';
import type { Ids, WaitPorts } from '../lib/ports.ts';
import { Attempt, createJobLog } from './attempt.ts';
import type { AttemptDeps, AttemptInput } from './attempt.ts';
import { createBatchCall } from './batch.ts';
import type { BatchCall } from './batch.ts';
import { Interruption, SHUTTING_DOWN } from './ending.ts';
import type { GuardedFetch } from './guarded-fetch.ts';
import type { Invocation } from './invocation.ts';
import { leaseAtMost } from './lease.ts';
import { createCompleter, report } from './report.ts';
import type { Completer, RunOutcome } from './report.ts';
import type { ClaimedJob, Store } from './store.ts';

/** The worker claims ahead only as many jobs as will start within this time. */
const AHEAD_MS = 25;
/** A job that has waited this long for a slot is released. */
const MAX_WAIT_MS = 1000;
const MAX_CLAIMS_IN_FLIGHT = 3;
/** A second claim from the same queue at the same time must be worth its round trip. */
const MIN_SECOND_CLAIM = 30;
/** The worker claims nothing while this many ended jobs wait for their report. */
const MAX_UNREPORTED = 1000;
/** Workers on Cloudflare have six connections, and running jobs need some of them. */
const RELEASES_AT_ONCE = 3;
/** The signals of running jobs fire this long before the time of `stop` is over. */
const STOP_NOTICE_MS = 1000;
/** The dispatcher polls at least once a second while jobs are due. What it has seen holds for this long. */
const SEEN_DUE_MS = 2000;
/** Shown in the history of a released job. */
const NOT_STARTED = 'It was claimed ahead, and got no slot in time.';

interface WorkerPorts extends WaitPorts {
  readonly ids: Ids;
  readonly fetch: GuardedFetch;
}

/**
 * How many recovered jobs a process holds: those on their last attempt, and the others. A job counts from its claim until its
 * report is stored. A claim in flight counts as one job of the worst kind that it may return.
 */
export type RecoveredJobs = Record<'last' | 'others', number>;

export interface WorkerOptions {
  /** How many handlers run at the same time. */
  readonly concurrency: number;
  readonly store: Store;
  /** Undefined: the worker has no handler for the queue, and never claims from it. */
  readonly getQueue: (queue: string) => QueueJobs | undefined;
  /** Local milliseconds at which the platform ends this invocation. Default: never. */
  readonly deadline?: number;
  /** Local milliseconds from which it claims nothing. Default: never. */
  readonly claimsUntil?: number;
  /** Only for a worker that fills one slot of the dispatcher. */
  readonly invocation?: Invocation | undefined;
  /**
   * The store may reject claims, because other processes use the same slots, and each lease takes one. So the worker claims
   * nothing ahead, and a slot is free only after its report. It sends one claim at a time, so that the right queue gets it.
   */
  readonly sharesSlots?: boolean;
  /** How many steps its jobs may run together. Default: no limit. */
  readonly maxSteps?: number | undefined;
  /** For workers that share a process. Default: this worker has its own. */
  readonly recovered?: RecoveredJobs | undefined;
  /** Called after the report of each claimed job, also of one that never started. Must not throw. */
  readonly onEnd: (job: ClaimedJob, outcome: RunOutcome) => void;
  /** The worker leaves the queue alone until the next `wake`. Must not throw. */
  readonly onClaimError: (error: unknown, queue: string) => void;
  /** Runs a function after all that is ready to run now, as `setImmediate` does. Default: as a microtask. */
  readonly defer?: (run: () => void) => void;
  /** Runs a function outside of the caller's asynchronous context, so that handlers inherit nothing from a request. */
  readonly detach?: (<Value>(run: () => Value) => Value) | undefined;
}

/** What the database knows about a queue. */
interface QueueHints {
  /** Its share of the slots, relative to other queues. Default: 1. */
  readonly weight: number;
  /** Whether it has a concurrency limit, so that the end of a job lets another one start. Default: it may have. */
  readonly is_limited: boolean;
}

interface Queue {
  readonly name: string;
  readonly jobs: QueueJobs;
  hints: QueueHints;
  /** When the dispatcher last saw jobs that could start. */
  seenDueAt?: number;
  /** Counts wake-ups, so that a short claim does not hide one that came while it was on its way. */
  wakes: number;
  claimsInFlight: number;
  /** Its calls that run, wait, or are being claimed. */
  calls: number;
  /** Grows with each claim, more slowly for a higher weight. It decides between queues with equally many slots. */
  virtualTime: number;
  /** The moving average of the time of a call, and how many calls it has timed. */
  callMs: number;
  samples: number;
  /** Whether its latest claim had a job on its last attempt. The next one may have some too. */
  hadLastAttempt: boolean;
  /** The same for children. One that has waited for a slot must check for a cancel, which costs more than a claim. */
  hadChild: boolean;
  /** Whether its latest claim was short, and could not take all recovered jobs. */
  mayHaveRecovered: boolean;
}

/** The jobs for one call of a handler. */
interface Call {
  readonly queue: Queue;
  /** Undefined: this deployment does not know the type. */
  readonly definition: JobDefinition | undefined;
  readonly jobs: ClaimedJob[];
  readonly claimSentAt: number;
  /** Whether it had no slot when its claim returned. */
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
  readonly #queues = new Map<string, Queue>();
  readonly #complete: Completer;
  /** The queues that may have due jobs. */
  readonly #due = new Set<Queue>();
  readonly #claims = new Set<Promise<void>>();
  /** Not a `Set`: its outgrown tables would keep ended attempts alive until V8's next full collection. */
  readonly #attempts: Attempt[] = [];
  readonly #recovered: RecoveredJobs;
  /** Whether a claim in flight may take any recovered job. */
  #asksForAny = false;
  /** Claimed calls that have no slot yet. */
  #waiting: Call[] = [];
  /** Cancels the timer that releases them. */
  #cancelWait: (() => void) | undefined;
  /** The slots in use. */
  #running = 0;
  /** The calls that claims in flight have asked for. */
  #asked = 0;
  /** Jobs whose handler has ended, and whose report is not stored yet. */
  #unreported = 0;
  /** The virtual time of the queue that claimed last. */
  #virtualTime = 0;
  #willClaim = false;
  /** Counts what `idle` waits for. */
  #pending = 0;
  #whenIdle: (() => void)[] = [];

  constructor({ clock, timer, log, ids, fetch }: WorkerPorts, options: WorkerOptions) {
    const { deadline = Infinity, maxSteps = Infinity } = options;
    const shared = { deadline, stepBudget: { left: maxSteps }, stopping: this.#stopping.signal };
    this.#options = options;
    this.#ids = ids;
    this.#deps = { clock, timer, log, fetch, ...shared };
    this.#defer = options.defer ?? ((run) => void Promise.resolve().then(run));
    this.#complete = createCompleter(options.store, timer, this.#defer);
    this.#recovered = options.recovered ?? { last: 0, others: 0 };
  }

  /** Says that a queue may have due jobs. */
  wake(name: string, hints?: QueueHints): void {
    const queue = this.#queues.get(name) ?? this.#open(name);
    if (queue === undefined) return;
    if (hints !== undefined) {
      queue.hints = hints;
      queue.seenDueAt = this.#deps.clock.now();
    }
    // A queue that was empty has not saved up claims.
    if (!this.#due.has(queue)) queue.virtualTime = Math.max(queue.virtualTime, this.#virtualTime);
    // Its next jobs may be slow, and those that were claimed ahead would take the slots of other queues.
    if (!this.#due.has(queue) && queue.calls === 0) queue.samples = 0;
    queue.wakes += 1;
    this.#due.add(queue);
    this.#claimSoon();
  }

  /** Resolves when the worker has nothing left to claim, to run or to report. */
  async idle(): Promise<void> {
    if (this.#pending > 0) await new Promise<void>((resolve) => this.#whenIdle.push(resolve));
  }

  /**
   * Begins no further job or step, and waits for running handlers. Shortly before the time is over, their signals fire. A job
   * whose handler then ends is released. One that still runs keeps its lease until that expires.
   */
  async stop(timeoutMs: number): Promise<void> {
    const { timer, stepBudget } = this.#deps;
    this.#stopping.abort(new Interruption(SHUTTING_DOWN));
    stepBudget.left = 0; // Running jobs pause at their next step.
    this.#release(this.#takeWaiting(), SHUTTING_DOWN.reason);
    const noticeMs = Math.min(STOP_NOTICE_MS, timeoutMs / 2);
    await waitAtMost(timer, timeoutMs - noticeMs, () => this.idle());
    for (const attempt of this.#attempts) attempt.interrupt();
    await waitAtMost(timer, noticeMs, () => this.idle());
  }

  #open(name: string): Queue | undefined {
    const jobs = this.#options.getQueue(name);
    if (jobs === undefined) return undefined;
    const hints = { weight: 1, is_limited: true };
    const counts = { wakes: 0, claimsInFlight: 0, calls: 0, virtualTime: 0, callMs: 0, samples: 0 };
    const flags = { hadLastAttempt: false, hadChild: false, mayHaveRecovered: false };
    const queue = { name, jobs, hints, ...flags, ...counts };
    this.#queues.set(name, queue);
    return queue;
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

  /** Sends the claims that the free slots need. */
  #sendClaims(): void {
    const { clock, deadline, stepBudget, stopping } = this.#deps;
    const { claimsUntil = Infinity, sharesSlots } = this.#options;
    const maxClaims = sharesSlots ? 1 : MAX_CLAIMS_IN_FLIGHT;
    if (stopping.aborted || stepBudget.left <= 0 || this.#unreported > MAX_UNREPORTED) return;
    while (this.#claims.size < maxClaims && clock.now() < claimsUntil) {
      const queue = this.#pickQueue();
      if (queue === undefined) return;
      const neededMs = (queue.jobs.timeoutSeconds ?? 0) * 1000 + REPORT_MARGIN_MS;
      if (deadline - clock.now() <= neededMs) {
        this.#due.delete(queue);
        continue;
      }
      const calls = this.#countCallsToClaim(queue);
      if (calls <= 0) return;
      const claim = this.#claim(queue, calls).then(() => {
        this.#claims.delete(claim);
        this.#claimSoon();
      });
      this.#claims.add(claim);
      this.#track(claim);
    }
  }

  /** Returns the due queue that gets the next claim. */
  #pickQueue(): Queue | undefined {
    let next: Queue | undefined;
    for (const queue of this.#due) {
      // Only one claim at a time may take any recovered job. A queue that needs such a claim waits for that one to end.
      // Otherwise a busy queue could keep it from its recovered jobs for ever.
      if (queue.mayHaveRecovered && this.#asksForAny) continue;
      if (next === undefined || goesFirst(queue, next)) next = queue;
    }
    return next;
  }

  /** Returns the queue's share of the free slots, plus what it may claim ahead. Zero or less: don't claim now. */
  #countCallsToClaim(queue: Queue): number {
    const { concurrency, invocation, sharesSlots } = this.#options;
    const { batchSize = MAX_CLAIM_BATCH, jobsPerCall } = queue.jobs;
    let weights = 0;
    let mayClaimAhead = !sharesSlots;
    for (const other of this.#due) {
      weights += other.hints.weight;
      // Jobs that are claimed ahead could take the slot that a last attempt needs at once.
      if (other.hadLastAttempt) mayClaimAhead = false;
    }
    const busy = this.#running + (sharesSlots ? this.#unreported : 0);
    // It is negative while calls are claimed ahead.
    const free = concurrency - busy - this.#waiting.length - this.#asked;
    const share = free > 0 ? Math.ceil((free * queue.hints.weight) / weights) : free;
    const calls = Math.min(
      share + (mayClaimAhead ? countAhead(queue, concurrency) : 0),
      // With `runBatch`, one claim fills one call.
      jobsPerCall === undefined ? batchSize : 1,
      (invocation?.callsLeft ?? Infinity) - this.#asked,
    );
    const isWorthIt = queue.claimsInFlight === 0 || calls >= Math.min(MIN_SECOND_CLAIM, batchSize);
    return isWorthIt ? calls : 0;
  }

  /** Never rejects. */
  async #claim(queue: Queue, calls: number): Promise<void> {
    const { clock, deadline, stopping } = this.#deps;
    const wakesBefore = queue.wakes;
    const held = this.#recovered;
    // Which recovered jobs this claim may take, beside those that the process holds.
    const recovered = held.last > 0 ? 'none' : held.others > 0 ? 'not_last' : 'any';
    const countInFlight = (change: 1 | -1): void => {
      queue.claimsInFlight += change;
      queue.calls += change * calls;
      this.#asked += change * calls;
      if (recovered === 'not_last') held.others += change;
      if (recovered !== 'any') return;
      held.last += change;
      this.#asksForAny = change === 1;
    };
    // Reserve the worst case. So until this claim returns, other claims take fewer recovered jobs, or none.
    countInFlight(1);
    const timesBefore = [this.#virtualTime, queue.virtualTime] as const;
    this.#virtualTime = queue.virtualTime;
    queue.virtualTime += 1 / queue.hints.weight;
    const request = {
      queue: queue.name,
      claim_id: this.#ids.uuidv7(),
      limit: queue.jobs.jobsPerCall ?? calls,
      lease_seconds: queue.jobs.leaseSeconds,
      lease_at_most: deadline < Infinity ? leaseAtMost(clock.now(), deadline) : undefined,
      // The jobs run side by side, or within a moment. So they need not fit into the lease one after another.
      seconds_per_job: MIN_SECONDS_PER_JOB,
      recovered,
    };
    const claimed = await this.#options.store.claim(request, stopping).catch((error: unknown) => {
      this.#due.delete(queue);
      this.#options.onClaimError(error, queue.name);
    });
    countInFlight(-1);
    if (claimed === undefined) return;
    for (const job of claimed.jobs) {
      job.claim_id = request.claim_id;
      if (job.recovered) held[getKind(job)] += 1;
    }
    // A queue that got no slot stays first in line.
    if (this.#options.sharesSlots && claimed.jobs.length === 0)
      [this.#virtualTime, queue.virtualTime] = timesBefore;
    const isShort = claimed.jobs.length < request.limit;
    queue.mayHaveRecovered = isShort && recovered !== 'any';
    if (claimed.jobs.length > 0) this.#accept(queue, toCalls(queue, claimed.jobs, claimed.sentAt));
    // Large payloads shorten a claim too. Then the dispatcher, which polls while jobs are due, wakes the queue again.
    if (isShort && queue.wakes === wakesBefore) this.#due.delete(queue);
  }

  /** Starts claimed calls, and lets those wait that have no slot. */
  #accept(queue: Queue, calls: Call[]): void {
    const { stopping } = this.#deps;
    queue.calls += calls.length;
    if (stopping.aborted) return this.#release(calls, SHUTTING_DOWN.reason);
    this.#options.invocation?.spend(calls.length);
    // A crash costs each claimed job an attempt. So a job on its last attempt starts at once, or is released.
    const last = calls.filter(({ jobs }) => jobs.some(isLastAttempt));
    const others = last.length === 0 ? calls : calls.filter((call) => !last.includes(call));
    const freeSlots = this.#options.concurrency - this.#running;
    queue.hadLastAttempt = last.length > 0;
    queue.hadChild = calls.some(({ jobs }) => jobs.some(isChild));
    for (const call of last.slice(0, freeSlots)) this.#start(call);
    this.#release(last.slice(freeSlots), NOT_STARTED);
    this.#waiting.push(...others);
    this.#fillSlots();
    // Calls that have started by now never read it.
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
    while (this.#running < this.#options.concurrency) {
      const call = this.#waiting.shift();
      if (call === undefined) break;
      this.#start(call);
    }
    if (this.#waiting.length === 0 && this.#cancelWait !== undefined) this.#takeWaiting();
  }

  #takeWaiting(): Call[] {
    this.#cancelWait?.();
    this.#cancelWait = undefined;
    return this.#waiting.splice(0);
  }

  /** Takes a slot, and starts an attempt for each job of the call. */
  #start(call: Call): void {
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
        if (this.#unreported > MAX_UNREPORTED) this.#claimSoon();
        this.#unreported -= 1;
        this.#end(queue, job, outcome);
        // This job may have held back another one.
        if (queue.hints.is_limited || job.ordering_key !== null) this.wake(queue.name);
        this.#untrack();
      });
    }
  }

  /** Returns the function that each attempt of the call runs before its report. The last one frees the slot. */
  #takeSlot(call: Call, batchCall: BatchCall | undefined): NonNullable<AttemptInput['onHandled']> {
    const startedAt = this.#deps.clock.now();
    let unhandled = call.jobs.length;
    /** A handler that has ignored its signal. */
    let runaway: Promise<unknown> | undefined;
    this.#running += 1;
    return (stillRunning, hasLease) => {
      this.#unreported += 1;
      // The dispatcher no longer counts this worker, and may have launched another one.
      if (!hasLease) this.#options.invocation?.retire();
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
    { jobs: [job] }: Call,
    rest: Promise<unknown>,
    until?: AbortSignal,
  ): Promise<void> {
    const { timer, log } = this.#deps;
    // An invocation can't wait for such a handler, so it must not start another one beside it.
    this.#options.invocation?.retire();
    const waited = await waitAtMost(timer, HANDLER_GRACE_MS, () => rest, until);
    if (waited.kind === 'timeout' && job) createJobLog(log, job).error('handler_abandoned');
  }

  /** Frees the slot of a call. Returns what its report must wait for. */
  #free(queue: Queue, startedAt: number): Promise<unknown> | undefined {
    queue.samples += 1;
    queue.callMs +=
      (this.#deps.clock.now() - startedAt - queue.callMs) / Math.min(queue.samples, 8);
    queue.calls -= 1;
    this.#running -= 1;
    this.#fillSlots();
    if (!this.#options.invocation) {
      this.#claimSoon();
      return undefined;
    }
    // The dispatcher counts workers by their leases. So take the next lease before the last one ends.
    this.#sendClaims();
    return this.#claims.size > 0 ? Promise.all(this.#claims) : undefined;
  }

  /** Releases calls that have not started. That spends no attempt. If it fails, the job is due again when its lease ends. */
  #release(calls: readonly Call[], reason: string): void {
    if (calls.length === 0) return;
    const jobs = calls.flatMap(({ queue, jobs: ofCall }) => {
      queue.calls -= 1;
      queue.samples = 0;
      return ofCall.map((job) => ({ job, queue }));
    });
    const released = inParallel(jobs, RELEASES_AT_ONCE, async ({ job, queue }) => {
      const { clock, timer, log } = this.#deps;
      const { store } = this.#options;
      const input = {
        clock,
        timer,
        log: createJobLog(log, job),
        job,
        store,
        complete: this.#complete,
        getUntil: () => 0,
      };
      this.#end(queue, job, await report(input, { kind: 'released', reason }));
      this.wake(queue.name);
    });
    this.#track(released);
  }

  /** Lets all waiting queues compete for a shared slot, also those whose claims were rejected. */
  #offerSlot(): void {
    const since = this.#deps.clock.now() - SEEN_DUE_MS;
    for (const { name, seenDueAt = since } of this.#queues.values())
      if (seenDueAt > since) this.wake(name);
    this.#claimSoon();
  }

  /** Runs after the report of each job. */
  #end(queue: Queue, job: ClaimedJob, outcome: RunOutcome): void {
    this.#options.onEnd(job, outcome);
    if (this.#options.sharesSlots) this.#offerSlot();
    if (!job.recovered) return;
    // Claims that had to skip recovered jobs may take them now.
    const left = (this.#recovered[getKind(job)] -= 1);
    for (const other of this.#queues.values())
      if (other === queue || (left === 0 && other.mayHaveRecovered)) this.wake(other.name);
  }
}

/** Whether the first queue gets the next free slot rather than the second. */
function goesFirst(one: Queue, other: Queue): boolean {
  // This compares `calls / weight` without a division.
  const lead = one.calls * other.hints.weight - other.calls * one.hints.weight;
  return lead === 0 ? one.virtualTime < other.virtualTime : lead < 0;
}

function isChild({ origin }: ClaimedJob): boolean {
  return origin?.parent_id !== undefined;
}

/** How many calls of the queue may wait for a slot. */
function countAhead({ samples, callMs, jobs, hadChild }: Queue, concurrency: number): number {
  if (samples === 0 || hadChild || jobs.batchSize === 1) return 0;
  // How many calls the slots finish in that time, beyond those that they run now.
  const soon = Math.floor((concurrency * AHEAD_MS) / callMs) - concurrency;
  return Math.max(0, Math.min(soon, MAX_CLAIMS_IN_FLIGHT * MAX_CLAIM_BATCH));
}

/** Jobs with the same `runBatch` share a call. Every other job has its own. */
function toCalls(queue: Queue, jobs: readonly ClaimedJob[], claimSentAt: number): Call[] {
  const calls = new Map<object, Call>();
  for (const job of jobs) {
    const definition = queue.jobs.find(job.type);
    // A last retry runs alone, because its earlier attempts may have failed through another job of its batch.
    const isLastRetry = job.attempt > 1 && isLastAttempt(job);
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
function adaptJobsPerCall(queue: QueueJobs, calls: readonly Call[]): void {
  if (queue.jobsPerCall === undefined) return;
  queue.jobsPerCall =
    calls.length > 1
      ? Math.max(...calls.map(({ jobs }) => jobs.length))
      : Math.min(2 * queue.jobsPerCall, queue.batchSize ?? MAX_CLAIM_BATCH);
}

function isLastAttempt(job: ClaimedJob): boolean {
  return job.attempt >= job.max_attempts;
}

function getKind(recovered: ClaimedJob): keyof RecoveredJobs {
  return isLastAttempt(recovered) ? 'last' : 'others';
}

function getId(job: ClaimedJob): string {
  return job.job_id;
}
