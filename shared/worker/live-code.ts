/**
 * Prevents a process from running the same job twice concurrently. JavaScript can't kill a function, so a handler that ignores
 * its abort signal keeps running after its lease is lost, and the same process may claim the job again. In that case, the worker
 * holds the new lease without starting the job until the old code finishes. See "Code that outlives its lease" in
 * docs/internals/worker.md.
 */
import { Heartbeats, leaseAtMost, LocalLease, Progress } from '../leases/lease.ts';
import { toLeaseArgs } from '../leases/store.ts';
import type { ClaimedJob, Store } from '../leases/store.ts';
import { REPORT_MARGIN_MS } from '../lib/limits.ts';
import type { WaitPorts } from '../lib/ports.ts';

/** The jobs that have code running in this process, keyed by job id. */
export type LiveJobs = Map<string, LiveCode>;

/** Tracks an attempt's handler and step functions, and keeps the job in `LiveJobs` until they have all finished. */
export class LiveCode {
  /** After this time, we assume that the code is hung and will never finish. In milliseconds on the local clock. */
  readonly until: number;
  /** Called when we stop tracking this code (see `forget`). */
  onEnd: (() => void) | undefined;
  readonly #jobs: LiveJobs;
  readonly #jobId: string;
  #parts = 0;

  constructor(jobs: LiveJobs, jobId: string, until: number) {
    this.#jobs = jobs.set(jobId, this);
    this.#jobId = jobId;
    this.until = until;
  }

  /** @param ended resolves when the handler or step function finishes. Must not reject */
  add(ended: Promise<unknown>): void {
    this.#parts += 1;
    void ended.then(() => (this.#parts -= 1) === 0 && this.forget());
  }

  forget(): void {
    if (this.#jobs.get(this.#jobId) === this) this.#jobs.delete(this.#jobId);
    this.onEnd?.();
  }
}

interface HoldInput extends WaitPorts {
  readonly job: ClaimedJob;
  readonly claimSentAt: number;
  readonly store: Store;
  /** When the platform will terminate this invocation, in milliseconds on the local clock. */
  readonly deadline: number;
}

/**
 * Keeps renewing a lease until `code` finishes or runs out of time, the job is cancelled, or the lease can't be renewed.
 *
 * @param ends callbacks that the worker calls when it stops. We add a callback to this set, so that a shutdown ends the renewals
 * @returns the lease as it was last renewed
 */
export async function holdLease(
  code: LiveCode,
  input: HoldInput,
  ends: Set<() => void>,
): Promise<LocalLease> {
  const { clock, job, claimSentAt, store, deadline } = input;
  const runMs = Number(job.run_remaining_ms);
  const { promise: ended, resolve: end } = Promise.withResolvers<void>();
  let beats = 0;
  const local = new LocalLease(claimSentAt, Number(job.lease_remaining_ms));
  const heartbeats = new Heartbeats({
    ...input,
    local,
    progress: new Progress(clock, undefined),
    count: () => ++beats,
    heartbeat: (evidence, signal) => {
      const lease_seconds = Math.min(job.lease_seconds, leaseAtMost(clock.now(), deadline));
      return store.heartbeat({ ...toLeaseArgs(job), ...evidence, lease_seconds }, signal);
    },
    onStop: () => end(),
  });
  // Leave plenty of time to release the job, because letting the lease expire would cost an attempt.
  heartbeats.keepUntil(
    Math.min(code.until, claimSentAt + runMs * 0.75, deadline - REPORT_MARGIN_MS),
  );
  ends.add((code.onEnd = end));
  await ended;
  ends.delete(end);
  heartbeats.stop();
  return local;
}
