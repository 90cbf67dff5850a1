/** The worker's bookkeeping, from which `policy.ts` decides what to claim. The methods are in the order of a job's life. */
import type { QueueJobs } from '../handlers/registry.ts';
import type { Claimed, ClaimedJob } from '../leases/store.ts';
import type { Clock } from '../lib/ports.ts';
import { MAX_UNREPORTED, nextClaim } from './policy.ts';
import type { Claim, Mode, QueueState, RecoveredJobs } from './policy.ts';

/** An invocation claims only for this long after its first job, so that the dispatcher can give its slot to another queue. */
const CLAIMING_MS = 1000;
/** The dispatcher polls at least once a second while jobs are due, so a queue that it has not reported for this long has none. */
const SEEN_DUE_MS = 2000;
const AVERAGED_CALLS = 8;
/** The round trip is the fastest of this many claims. So a wait for a lock does not count, but a database that has moved does. */
const TIMED_CLAIMS = 8;

export interface LedgerOptions {
  /** How many handlers run at the same time. */
  readonly concurrency: number;
  /** The queues to claim from, each with its slots. Default: all queues share all slots. */
  readonly queueSlots?: ReadonlyMap<string, number> | undefined;
  /** Default: `own`. */
  readonly mode?: Mode;
  /** Whether a claim waits for jobs. If so, its duration doesn't measure the round trip, and no slot is kept free for it. */
  readonly longPolls?: boolean;
  /** Undefined: the worker has no handler for the queue, and never claims from it. */
  readonly getQueue: (queue: string) => QueueJobs | undefined;
  /** Local milliseconds at which the platform ends this invocation. Default: never. */
  readonly deadline?: number;
  /** The worker claims jobs for at most this many calls, and stops claiming at this time. Default: no limits. */
  readonly maxCalls?: number;
  readonly claimsUntil?: number;
  /** Shared by all workers of a process, because a crash hits them all. Default: this worker counts alone. */
  readonly recovered?: RecoveredJobs | undefined;
}

/** What a poll has seen of a queue. `is_limited`: it has a concurrency limit, so the end of a job lets another one start. */
export type QueueHints = { readonly weight: number; readonly is_limited: boolean };

export interface Queue extends QueueState {
  readonly name: string;
  readonly jobs: QueueJobs;
  /** Undefined until the dispatcher sees jobs that could start. */
  polled?: { readonly at: number; readonly isLimited: boolean };
  /**
   * Counts wake-ups. A claim that returns fewer jobs than requested proves the queue empty only if no wake-up came while it was in flight.
   */
  wakes: number;
  /** How many calls `callMs` is the average of. */
  samples: number;
}

export interface SentClaim extends Claim<Queue> {
  readonly wakes: number;
  readonly limit: number;
  /** Whether it asks for more calls than slots are free. */
  readonly isPrefetch: boolean;
}

export class Ledger {
  readonly #clock: Clock;
  readonly #options: LedgerOptions;
  readonly #queues = new Map<string, Queue>();
  readonly #state;
  #claimsUntil: number;
  /** The virtual time of the queue that claimed last. */
  #virtualTime = 0;
  #tripsMs: number[] = [];

  constructor(clock: Clock, options: LedgerOptions) {
    this.#clock = clock;
    this.#options = options;
    this.#claimsUntil = options.claimsUntil ?? Infinity;
    this.#state = {
      mode: options.mode ?? 'own',
      slots: options.concurrency,
      due: [] as Queue[],
      inFlight: [] as SentClaim[],
      calls: 0,
      unreported: 0,
      recovered: options.recovered ?? { last: 0, others: 0 },
      hasReturnedSlots: false,
      callsLeft: options.maxCalls ?? Infinity,
      timeLeftMs: Infinity,
      tripMs: 0,
    };
  }

  /** A queue may have due jobs. */
  wake(name: string, hints?: QueueHints): void {
    const queue = this.#queues.get(name) ?? this.#open(name);
    if (queue === undefined) return;
    if (hints !== undefined) {
      queue.weight = hints.weight;
      queue.polled = { at: this.#clock.now(), isLimited: hints.is_limited };
    }
    queue.wakes += 1;
    // While this flag is set, `nextClaim` waits for pending reports. Clear it, or one slow report would block all queues.
    if (this.#state.mode === 'shared') this.#state.hasReturnedSlots = false;
    if (this.#state.due.includes(queue)) return;
    this.#state.due.push(queue);
    // An idle queue rejoins at the current virtual time. Otherwise it would win every tie until it had caught up.
    queue.virtualTime = Math.max(queue.virtualTime, this.#virtualTime);
    // The new jobs of an idle queue may be slower than its last ones. Measure again, or its prefetch could crowd out other
    // queues.
    if (queue.calls === 0) queue.callMs = undefined;
  }

  /** Returns the next claim, and reserves all that it may return. */
  beginClaim(): SentClaim | undefined {
    const state = this.#state;
    const now = this.#clock.now();
    state.timeLeftMs = (this.#options.deadline ?? Infinity) - now;
    const next = now < this.#claimsUntil && nextClaim(state);
    if (!next) return undefined;
    const claim = {
      wakes: next.queue.wakes,
      limit: next.queue.jobs.jobsPerCall ?? next.calls,
      isPrefetch: state.calls + next.calls > state.slots,
      ...next,
    };
    state.inFlight.push(claim);
    state.hasReturnedSlots = false;
    this.#reserve(claim, 1);
    return claim;
  }

  /** The slots that calls may use. The others are kept for claims in flight that may bring a job on its last attempt. */
  countUsableSlots(): number {
    const { slots, inFlight } = this.#state;
    if (this.#options.longPolls) return slots;
    return inFlight.reduce((left, claim) => left - (claim.isPrefetch ? 0 : claim.calls), slots);
  }

  /**
   * Replaces the reservation by what the claim has returned.
   *
   * @param claimed undefined if it has failed
   * @param toRun its jobs without those that are held back, which cannot crash the process
   */
  endClaim(
    claim: SentClaim,
    claimed: Claimed | undefined,
    calls: number,
    toRun = claimed?.jobs ?? [],
  ): void {
    const state = this.#state;
    const { queue } = claim;
    const { jobs, metLastChance } = claimed ?? {};
    if (claimed && !this.#options.longPolls) this.#timeTrip(claimed.sentAt);
    state.inFlight = state.inFlight.filter((other) => other !== claim);
    this.#reserve(claim, -1);
    this.#reserve({ queue, calls, recovered: 'none' }, 1);
    // Fewer jobs than requested usually mean an empty queue. If the cause was large payloads, the next poll wakes it again.
    const isShort = (jobs?.length ?? 0) < claim.limit && !(claim.isPrefetch && metLastChance);
    if (jobs === undefined || (isShort && queue.wakes === claim.wakes)) {
      state.due = state.due.filter((other) => other !== queue);
      state.hasReturnedSlots = state.due.length > 0;
    }
    queue.mayHaveRecovered = isShort && claim.recovered !== 'any';
    // An empty claim may only mean that `maxConcurrency` was reached. The queue is not charged for it, and so keeps its turn.
    if (calls === 0 && state.mode === 'shared') return;
    this.#virtualTime = queue.virtualTime;
    queue.virtualTime += 1 / queue.weight;
    if (metLastChance) queue.lastJobs = 'last_attempts';
    if (!jobs?.length) return;
    for (const job of toRun) if (job.recovered) state.recovered[getKind(job)] += 1;
    queue.lastJobs =
      metLastChance || jobs.some(isLastAttempt)
        ? 'last_attempts'
        : jobs.some(isChild)
          ? 'children'
          : 'plain';
    this.stopClaiming(CLAIMING_MS);
  }

  /** An invocation stops claiming within this time. Other workers go on. */
  stopClaiming(afterMs = -Infinity): void {
    if (this.#state.mode === 'invocation')
      this.#claimsUntil = Math.min(this.#claimsUntil, this.#clock.now() + afterMs);
  }

  /** The handler of a job has ended, or will never start. */
  beginReport(): void {
    this.#state.unreported += 1;
  }

  /** Updates the average call time. Without `tookMs`, the call was released before it got a slot, so the average is reset. */
  endCall(queue: Queue, tookMs?: number): void {
    queue.calls -= 1;
    this.#state.calls -= 1;
    const { callMs = 0 } = queue;
    queue.samples = queue.callMs === undefined ? 1 : Math.min(queue.samples + 1, AVERAGED_CALLS);
    queue.callMs = tookMs === undefined ? undefined : callMs + (tookMs - callMs) / queue.samples;
  }

  /** Wakes the queues whose jobs this one may have held back. Returns whether a claim may have become possible. */
  endReport(queue: Queue, job: ClaimedJob): boolean {
    const { mode, recovered, unreported } = this.#state;
    this.#state.unreported -= 1;
    const wasLimiting =
      queue.polled?.isLimited !== false || job.ordering_key !== null || job.recovered;
    if (wasLimiting) this.wake(queue.name);
    if (job.recovered && (recovered[getKind(job)] -= 1) === 0)
      this.#wakeAll(({ mayHaveRecovered }) => mayHaveRecovered);
    // The report has freed a slot of `maxConcurrency`. Queues whose claims failed at that limit look empty, but must compete
    // for it.
    if (mode === 'shared')
      this.#wakeAll(({ polled }) => polled && polled.at > this.#clock.now() - SEEN_DUE_MS);
    return wasLimiting || mode === 'shared' || unreported > MAX_UNREPORTED;
  }

  #timeTrip(sentAt: number): void {
    this.#tripsMs = [this.#clock.now() - sentAt, ...this.#tripsMs].slice(0, TIMED_CLAIMS);
    // The first claim alone says little, because it may have opened the connection.
    if (this.#tripsMs.length > 1) this.#state.tripMs = Math.min(...this.#tripsMs);
  }

  #open(name: string): Queue | undefined {
    const { getQueue, queueSlots } = this.#options;
    const [jobs, slots] = [getQueue(name), queueSlots ? queueSlots.get(name) : Infinity];
    if (jobs === undefined || slots === undefined) return undefined;
    const counts = { weight: 1, calls: 0, virtualTime: 0, wakes: 0, samples: 0 };
    const latest = { callMs: undefined, lastJobs: 'plain', mayHaveRecovered: false } as const;
    const queue: Queue = { name, jobs, slots, ...counts, ...latest };
    this.#queues.set(name, queue);
    return queue;
  }

  /**
   * We don't know yet what a claim in flight returns, so assume the worst: all its calls, and a recovered job if it may take
   * one.
   */
  #reserve({ queue, calls, recovered }: Claim<Queue>, sign: 1 | -1): void {
    queue.calls += sign * calls;
    this.#state.calls += sign * calls;
    this.#state.callsLeft -= sign * calls;
    if (recovered !== 'none')
      this.#state.recovered[recovered === 'any' ? 'last' : 'others'] += sign;
  }

  #wakeAll(isMeant: (queue: Queue) => boolean | undefined): void {
    for (const queue of this.#queues.values()) if (isMeant(queue)) this.wake(queue.name);
  }
}

export function isChild({ origin }: ClaimedJob): boolean {
  return origin?.parent_id !== undefined;
}

/** Whether a crash would end the job. */
export function isLastAttempt(job: ClaimedJob): boolean {
  return job.attempt >= job.max_attempts || job.stops_at_crash === true;
}

function getKind(recovered: ClaimedJob): keyof RecoveredJobs {
  return isLastAttempt(recovered) ? 'last' : 'others';
}
