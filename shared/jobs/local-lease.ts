import { LEASE_MARGIN_MS } from '../limits.ts';

/** Shortest pause between two heartbeats, even for a very short lease. */
const MIN_BEAT_INTERVAL_MS = 200;

/**
 * The worker's own copy of its lease. Only the database clock decides who holds a lease. This copy always ends a little
 * earlier, because we count the remaining time from when we *sent* the request. So our clock need not match the database's.
 */
export class LocalLease {
  #grantedAt: number;
  #remainingMs: number;

  /**
   * @param sentAt local milliseconds when the claim was sent
   * @param remainingMs left on the lease by the database clock
   */
  constructor(sentAt: number, remainingMs: number) {
    this.#grantedAt = sentAt;
    this.#remainingMs = remainingMs;
  }

  /** Call this after an answered heartbeat or step. */
  renew(sentAt: number, remainingMs: number): void {
    this.#grantedAt = sentAt;
    this.#remainingMs = remainingMs;
  }

  /** What was left of the lease when it was granted, in milliseconds. */
  get lengthMs(): number {
    return this.#remainingMs;
  }

  /** Local milliseconds at which the work must stop: the end of the lease minus a margin. */
  get stopAt(): number {
    return this.#grantedAt + this.#remainingMs - Math.min(LEASE_MARGIN_MS, this.#remainingMs / 10);
  }

  /** Local milliseconds at which the next heartbeat is due. */
  get nextBeatAt(): number {
    return this.#grantedAt + this.beatInterval;
  }

  /** Milliseconds between two heartbeats: a third of the lease. */
  get beatInterval(): number {
    return Math.max(MIN_BEAT_INTERVAL_MS, this.#remainingMs / 3);
  }
}
