/**
 * The policy of the worker: from which queue it claims next, and how many jobs. `nextClaim` is a pure function of the state that
 * `ledger.ts` keeps. It counts in *calls* of a handler. A call has one job, or many with `runBatch`, and needs one slot.
 *
 * - Fairness. The next claim is for the queue that has the fewest calls for its weight, so no backlog starves another queue.
 * - Slots per queue. A queue that has its own never has more calls than those, so it takes no slot of another queue.
 * - Prefetch. Fast jobs would mostly wait for claims, so the worker also claims what will get a slot within about 25 ms.
 * - Crash isolation. A *recovered* job, whose lease has expired before, may be one that kills its process, and a crash costs each
 *   job of that process an attempt. So a recovered job on its last attempt shares the process with no other recovered job.
 *
 * These rules share the slots of one process. Limits that hold across processes, per queue or per key, are in `leasehold.claim`.
 */
import type { QueueJobs } from '../handlers/registry.ts';
import { MAX_CLAIM_BATCH, REPORT_MARGIN_MS } from '../lib/limits.ts';

const PREFETCH_MS = 25;
const MAX_CLAIMS_IN_FLIGHT = 3;
/** A second claim from the same queue at the same time must be worth its round trip. */
const MIN_SECOND_CLAIM = 30;
/** Otherwise a database that takes claims but no reports would let finished work pile up. */
export const MAX_UNREPORTED = 1000;

/**
 * Whose slots a worker fills:
 * - `own`: those of its process.
 * - `shared`: those of `maxConcurrency`, which the database counts by leases. So a slot is free only after the report, and a
 *   prefetched job would take one. The worker sends one claim at a time, so that the right queue gets a scarce slot.
 * - `invocation`: one slot of the dispatcher, for a few calls and a short time. Then it can go to the queue that is next.
 */
export type Mode = 'own' | 'shared' | 'invocation';

/** How many recovered jobs a process holds, from their claim to their report: those on their last attempt, and the others. */
export type RecoveredJobs = Record<'last' | 'others', number>;

export interface QueueState {
  readonly jobs: Pick<QueueJobs, 'batchSize' | 'jobsPerCall' | 'timeoutSeconds'>;
  /** The slots that `start({ queues })` gives it. Infinity: it shares all. */
  readonly slots: number;
  weight: number;
  /** Its calls that run, wait for a slot, or are being claimed. */
  calls: number;
  /** Grows by 1 / weight with each claim, as in stride scheduling. It decides between queues with equally many calls. */
  virtualTime: number;
  /** The moving average of the time of a call. Undefined: not known yet. */
  callMs: number | undefined;
  /** What its latest jobs were like. The next ones are probably alike. */
  lastJobs: 'plain' | 'children' | 'last_attempts';
  /** Whether its latest claim was short, and had to leave recovered jobs out. */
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
  /** The calls of all queues. With prefetch, they are more than the slots. */
  readonly calls: number;
  /** Jobs whose handler has ended, and whose report is not stored yet. */
  readonly unreported: number;
  readonly recovered: Readonly<RecoveredJobs>;
  /** Whether the latest claim has left slots unused, and none has been sent since. */
  readonly hasReturnedSlots: boolean;
  /** For how many more calls the worker may ask, and how long the host lets it live. */
  readonly callsLeft: number;
  readonly timeLeftMs: number;
}

/** Returns the claim to send now, if any. */
export function nextClaim<Queue extends QueueState>(
  state: WorkerState<Queue>,
): Claim<Queue> | undefined {
  const { mode, inFlight, unreported, recovered } = state;
  if (inFlight.length >= (mode === 'shared' ? 1 : MAX_CLAIMS_IN_FLIGHT)) return undefined;
  if (unreported > MAX_UNREPORTED) return undefined;
  // The queue that is first in line may just have got no slot. The next one must not take the slot that this report frees.
  if (mode === 'shared' && state.hasReturnedSlots && unreported > 0) return undefined;

  const candidates = state.due.filter((queue) => mayClaimFrom(queue, state));
  if (candidates.length === 0) return undefined;
  const queue = candidates.reduce((first, other) => (goesFirst(other, first) ? other : first));

  // With `runBatch`, one claim fills one call.
  const { batchSize = MAX_CLAIM_BATCH, jobsPerCall } = queue.jobs;
  const wanted = countShare(queue, candidates, state) + countPrefetch(queue, state);
  const calls = Math.min(
    wanted,
    queue.slots - queue.calls,
    jobsPerCall === undefined ? batchSize : 1,
    state.callsLeft,
  );
  // Slots that an empty queue has returned have waited for one round trip already.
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
  // Only one claim at a time may take any recovered job. A queue that needs such a claim waits for that one to end, because
  // otherwise a busy queue could keep it from its recovered jobs for ever.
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
  { mode, due, slots }: State,
): number {
  if (mode === 'shared' || callMs === undefined || jobs.batchSize === 1) return 0;
  // A child that has waited must check for a cancel, which costs more than a claim. A last attempt needs its slot at once.
  if (lastJobs === 'children' || due.some((other) => other.lastJobs === 'last_attempts')) return 0;
  // How many calls the slots finish in that time, beyond those that they run now.
  const soon = Math.floor((slots * PREFETCH_MS) / callMs) - slots;
  return Math.max(0, Math.min(soon, MAX_CLAIMS_IN_FLIGHT * MAX_CLAIM_BATCH));
}
