/**
 * Keeps a process from running one job twice at once. JavaScript cannot kill a function, so a handler that ignores its signal
 * outlives a lost lease, and the same process may claim its job again. The worker then holds the new lease without starting the
 * job, until the old code has ended. See "Code that outlives its lease" in docs/internals/worker.md.
 */
import { Heartbeats, leaseAtMost, LocalLease, Progress } from '../leases/lease.ts';
import { toLeaseArgs } from '../leases/store.ts';
import type { ClaimedJob, Store } from '../leases/store.ts';
import { REPORT_MARGIN_MS } from '../lib/limits.ts';
import type { WaitPorts } from '../lib/ports.ts';

/** The jobs whose code runs in a process, by id. */
export type LiveJobs = Map<string, LiveCode>;

/** The handler and the step functions of one attempt. It is listed in `LiveJobs` until all of them have ended. */
export class LiveCode {
  /** Local milliseconds from which we assume that the code hangs for ever. */
  readonly until: number;
  /** Called by `forget`. */
  onEnd: (() => void) | undefined;
  readonly #jobs: LiveJobs;
  readonly #jobId: string;
  #parts = 0;

  constructor(jobs: LiveJobs, jobId: string, until: number) {
    this.#jobs = jobs.set(jobId, this);
    this.#jobId = jobId;
    this.until = until;
  }

  /** @param ended must not reject */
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
  /** Local milliseconds at which the platform ends this invocation. */
  readonly deadline: number;
}

/**
 * Renews a lease until `code` ends or runs out of time, the job is cancelled, or the lease cannot be kept.
 *
 * @param ends the worker calls these functions when it stops
 */
export async function holdLease(
  code: LiveCode,
  input: HoldInput,
  ends: Set<() => void>,
): Promise<void> {
  const { clock, job, claimSentAt, store, deadline } = input;
  const runMs = Number(job.run_remaining_ms);
  let end!: () => void;
  const ended = new Promise<void>((resolve) => (end = resolve));
  let beats = 0;
  const heartbeats = new Heartbeats({
    ...input,
    local: new LocalLease(claimSentAt, Number(job.lease_remaining_ms)),
    progress: new Progress(clock, undefined),
    count: () => ++beats,
    heartbeat: (evidence, signal) => {
      const lease_seconds = Math.min(job.lease_seconds, leaseAtMost(clock.now(), deadline));
      return store.heartbeat({ ...toLeaseArgs(job), ...evidence, lease_seconds }, signal);
    },
    onStop: end,
  });
  // A lease that expired here would cost an attempt, so leave ample time to release it.
  heartbeats.keepUntil(
    Math.min(code.until, claimSentAt + runMs * 0.75, deadline - REPORT_MARGIN_MS),
  );
  ends.add((code.onEnd = end));
  await ended;
  ends.delete(end);
  heartbeats.stop();
}
