/** Renews one attempt's lease, and knows its deadlines. All times are milliseconds on the local clock. */
import { failed } from '../leases/handler-result.ts';
import type { HandlerResult } from '../leases/handler-result.ts';
import type { HeldLease } from '../leases/held-lease.ts';
import { confirmLease, leaseAtMost, LocalLease } from '../leases/lease.ts';
import type { Evidence } from '../leases/lease.ts';
import { toLeaseArgs } from '../leases/store.ts';
import type { Heartbeat } from '../leases/store.ts';
import { REPORT_MARGIN_MS } from '../lib/limits.ts';
import type { WaitPorts } from '../lib/ports.ts';
import { toSeconds } from '../lib/time.ts';
import type { AttemptDeps, AttemptInput } from './attempt-input.ts';

export class LeaseKeeper {
  /** Tracks when the lease expires. */
  readonly local: LocalLease;
  /** The handler must finish this long before the deadline, to leave time for the report. */
  readonly marginMs: number;
  readonly #deps: AttemptDeps;
  readonly #input: AttemptInput;
  readonly #lease: HeldLease;
  /** When the attempt reaches the queue's time limit. */
  #runEndsAt: number;
  /** The last heartbeat's sequence number. */
  #beats = 0;

  constructor(deps: AttemptDeps, input: AttemptInput, lease: HeldLease) {
    const { job, claimSentAt } = input;
    this.#deps = deps;
    this.#input = input;
    this.#lease = lease;
    this.local = new LocalLease(claimSentAt, Number(job.lease_remaining_ms));
    this.#runEndsAt = claimSentAt + Number(job.run_remaining_ms);
    this.marginMs = Math.min(REPORT_MARGIN_MS, Number(job.run_remaining_ms) / 10);
  }

  /** Returns until when a failed write may be retried, which is when the lease or the invocation ends. */
  getRetryDeadline(): number {
    return Math.min(this.local.stopAt, this.#deps.deadline);
  }

  /**
   * Returns when the handler must finish. This leaves just enough time to report before the queue's
   * or the invocation's time limit.
   */
  getHandlerDeadline(): number {
    return Math.min(this.#runEndsAt, this.#deps.deadline) - this.marginMs;
  }

  /** Returns the next heartbeat's sequence number. */
  count(): number {
    return ++this.#beats;
  }

  /**
   * Renews the lease before the handler starts. Returns undefined to continue, or the attempt's result if the handler must not
   * start.
   */
  async confirm(ports: WaitPorts, until: number): Promise<HandlerResult | undefined> {
    const { clock } = this.#deps;
    let isCancelled = false;
    const evidence = { step: this.count() };
    const renew = async (signal: AbortSignal): Promise<number | undefined> => {
      const sentAt = clock.now();
      const beat = await this.heartbeat(evidence, signal);
      if (beat.outcome === 'lease_lost') return undefined;
      isCancelled = beat.cancel_requested;
      // Both times come from the database's clock, so their difference is not affected by clock skew.
      const respondedAt = beat.lease_expires_at.getTime() - Number(beat.lease_remaining_ms);
      this.#runEndsAt = sentAt + this.#input.job.run_deadline_at.getTime() - respondedAt;
      return Number(beat.lease_remaining_ms);
    };
    const isHeld = await confirmLease({ ...ports, local: this.local, until, renew });
    if (isCancelled)
      return failed('cancelled', 'The job was cancelled before it ran.', 'permanent');
    return !isHeld && clock.now() < until ? { kind: 'lease_lost' } : undefined;
  }

  heartbeat(evidence: Evidence, signal: AbortSignal): Promise<Heartbeat> {
    const { store, definition } = this.#input;
    const atMost = leaseAtMost(this.#deps.clock.now(), this.#deps.deadline);
    const seconds = Math.min(toSeconds(definition?.lease) ?? this.#input.job.lease_seconds, atMost);
    return store.heartbeat(
      { ...toLeaseArgs(this.#lease), ...evidence, lease_seconds: seconds },
      signal,
    );
  }
}
