/**
 * The worker's scheduling policy: from which queue it claims next, and how many jobs. `nextClaim` is a pure function of the
 * state that `ledger.ts` keeps. It counts *calls* of a handler. A call has one job, or many with `runBatch`, and needs one
 * *slot*, which is one unit of concurrency.
 *
 * - Fairness. The next claim is for the queue that has the fewest calls for its weight, so no backlog starves another queue.
 * - Slots per queue. A queue with its own slots never has more calls than slots, so it takes none from another queue.
 * - Prefetch. Fast jobs would mostly wait for claims, so the worker also claims what will get a slot within about 25 ms
 *   and three round trips. Such a claim gets no job that a crash would end: see `migrations/routines/leases/prefetch.sql`.
 * - Crash isolation. A *recovered* job, whose lease has expired before, may be one that kills its process, and a crash costs each
 *   job of that process an attempt. So a recovered job on its last attempt shares the process with no other recovered job.
 *
 * These rules share the slots of one process. Limits that hold across processes, per queue or per key, are in `leasehold.claim_as_app`.
 */
import type { QueueJobs } from '../handlers/registry.ts';
import { MAX_CLAIM_BATCH, REPORT_MARGIN_MS } from '../lib/limits.ts';

const PREFETCH_MS = { least: 25, most: 250 };
/** Prefetched calls must last while one claim is in flight and the next one waits for it. The third trip is for jitter. */
const PREFETCH_TRIPS = 3;
const MAX_CLAIMS_IN_FLIGHT = 3;
/** While a claim from a queue is in flight, a second one is sent only for at least this many jobs, to keep batches large. */
const MIN_SECOND_CLAIM = 30;
/** Backpressure: with more pending reports, the worker stops claiming. Otherwise they would pile up while only reports fail. */
export const MAX_UNREPORTED = 1000;

/**
 * Whose slots a worker fills:
 * - `own`: those of its process.
 * - `shared`: those of `maxConcurrency`, which the database counts by leases. So a slot is free only after the report, and a
 *   prefetched job would take one. The worker sends one claim at a time, so that the right queue gets a scarce slot.
 * - `invocation`: one slot that the dispatcher has granted, for a few calls and a short time, so that other queues get a turn.
 */
export type Mode = 'own' | 'shared' | 'invocation';

/** How many recovered jobs a process holds, from their claim to their report: those on their last attempt, and the others. */
export type RecoveredJobs = Record<'last' | 'others', number>;

export interface QueueState {
  readonly jobs: Pick<QueueJobs, 'batchSize' | 'jobsPerCall' | 'timeoutSeconds'>;
  /** The slots that `start({ queues })` gives it. Infinity means that it shares all slots. */
  readonly slots: number;
  weight: number;
  /** Its calls that run, wait for a slot, or are being claimed. */
  calls: number;
  /** Grows by 1 / weight with each claim, as in stride scheduling. It decides between queues with equally many calls. */
  virtualTime: number;
  /** The moving average of the time of a call. Undefined: not known yet. */
  callMs: number | undefined;
  /** The kind of jobs in its latest claim. Prefetch assumes that the next ones are alike. */
  lastJobs: 'plain' | 'children' | 'last_attempts';
  /** Whether its latest claim came back short and excluded recovered jobs, in which case some of those may still be due. */
  mayHaveRecovered: boolean;
}

export interface Claim<Queue> {
  readonly queue: Queue;
  readonly calls: number;
  /** Which recovered jobs it may take. */
  readonly recovered: 'none' | 'not_last' | 'any';
}

export interface WorkerState<Queue> {
  readonly mode: Mode;
  readonly slots: number;
  /** The queues that may have due jobs. */
  readonly due: readonly Queue[];
  readonly inFlight: readonly Claim<Queue>[];
  /** The calls of all queues. With prefetch, there are more calls than slots. */
  readonly calls: number;
  /** Jobs whose handler has ended, and whose report is not stored yet. */
  readonly unreported: number;
  readonly recovered: Readonly<RecoveredJobs>;
  /** Whether the latest claim has left slots unused, and none has been sent since. */
  readonly hasReturnedSlots: boolean;
  /** For how many more calls the worker may ask, and how long the host lets it live. */
  readonly callsLeft: number;
  readonly timeLeftMs: number;
  /** The round trip of a claim. 0: not known. */
  readonly tripMs: number;
}

/** Returns the claim to send now, if any. */
export function nextClaim<Queue extends QueueState>(
  state: WorkerState<Queue>,
): Claim<Queue> | undefined {
  const { mode, inFlight, unreported, recovered } = state;
  if (inFlight.length >= (mode === 'shared' ? 1 : MAX_CLAIMS_IN_FLIGHT)) return undefined;
  if (unreported > MAX_UNREPORTED) return undefined;
  // The last claim may have found `maxConcurrency` reached, and a pending report will free a slot. Wait for that report, or the
  // next queue would take the slot from the one whose turn it is.
  if (mode === 'shared' && state.hasReturnedSlots && unreported > 0) return undefined;

  const candidates = state.due.filter((queue) => mayClaimFrom(queue, state));
  if (candidates.length === 0) return undefined;
  const queue = candidates.reduce((first, other) => (goesFirst(other, first) ? other : first));

  // With `runBatch`, one claim fills one call.
  const { batchSize = MAX_CLAIM_BATCH, jobsPerCall } = queue.jobs;
  const share = countShare(queue, candidates, state);
  const prefetch = countPrefetch(queue, state);
  // If one claim reserved the whole prefetch, queues with few jobs would be asked one after another, at a round trip each.
  const claims = Math.min(candidates.length, MAX_CLAIMS_IN_FLIGHT);
  const calls = Math.min(
    share + prefetch,
    Math.max(share, Math.ceil((state.slots + prefetch) / claims)),
    queue.slots - queue.calls,
    jobsPerCall === undefined ? batchSize : 1,
    state.callsLeft,
  );
  // A small claim can wait for the one in flight, unless its slots have already idled during a claim from an empty queue.
  const canWait = !state.hasReturnedSlots && inFlight.some((claim) => claim.queue === queue);
  if (calls < (canWait ? Math.min(MIN_SECOND_CLAIM, batchSize) : 1)) return undefined;
  return {
    queue,
    calls,
    recovered: recovered.last > 0 ? 'none' : recovered.others > 0 ? 'not_last' : 'any',
  };
}

type State = WorkerState<QueueState>;

function mayClaimFrom(
  { jobs, slots, calls, mayHaveRecovered }: QueueState,
  { timeLeftMs, inFlight }: State,
): boolean {
  if (calls >= slots) return false;
  if (timeLeftMs <= (jobs.timeoutSeconds ?? 0) * 1000 + REPORT_MARGIN_MS) return false;
  // Only one claim at a time may take any recovered job. A queue that needs such a claim waits for the current one to end, because
  // otherwise a busy queue could block its recovered jobs forever.
  return !(mayHaveRecovered && inFlight.some(({ recovered }) => recovered === 'any'));
}

function goesFirst(one: QueueState, other: QueueState): boolean {
  // This compares `calls / weight` without a division.
  const lead = one.calls * other.weight - other.calls * one.weight;
  return lead === 0 ? one.virtualTime < other.virtualTime : lead < 0;
}

/** The queue's part of the free slots. It is negative while prefetched calls wait, so that those count against a further prefetch. */
function countShare(queue: QueueState, candidates: readonly QueueState[], state: State): number {
  const free = state.slots - state.calls - (state.mode === 'shared' ? state.unreported : 0);
  const weights = candidates.reduce((sum, { weight }) => sum + weight, 0);
  return free > 0 ? Math.ceil((free * queue.weight) / weights) : free;
}

/** How many calls of the queue may wait for a slot. */
function countPrefetch(
  { callMs, jobs, lastJobs }: QueueState,
  { mode, due, slots, tripMs }: State,
): number {
  if (mode === 'shared' || callMs === undefined || jobs.batchSize === 1) return 0;
  // A prefetched child needs its own heartbeat to check for a cancel, which costs more than prefetch saves. A job on its last
  // attempt needs a free slot, and prefetched jobs would keep all slots busy.
  if (lastJobs === 'children' || due.some((other) => other.lastJobs === 'last_attempts')) return 0;
  const aheadMs = Math.min(PREFETCH_MS.least + PREFETCH_TRIPS * tripMs, PREFETCH_MS.most);
  // How many calls the slots finish in that time, beyond those that they run now.
  const soon = Math.floor((slots * aheadMs) / callMs) - slots;
  return Math.max(0, Math.min(soon, MAX_CLAIMS_IN_FLIGHT * MAX_CLAIM_BATCH));
}
