/** The common interface for Leasehold and the peers. Each adapter uses the public interface of its system. */
import type { BenchDatabase } from '../bench-database.ts';

export interface WorkOptions {
  /** Number of jobs that run at the same time, each on its own connection. */
  readonly clients: number;
  /** Ends the work: no more claims, and running jobs are finished. */
  readonly signal: AbortSignal;
  /** Called after each completion, with the time of the job's claim. */
  readonly onJob: (claimMs: number) => void;
}

export interface ManyClaimed {
  readonly jobs: number;
  readonly ms: number;
}

export interface QueueSystem {
  /** The name in tables and charts. */
  readonly name: string;
  /** The database of this system only. */
  readonly database: BenchDatabase;
  /** Adds jobs before a measurement, in the fastest way. */
  fill(count: number): Promise<void>;
  /** Number of due jobs that are not claimed. */
  pending(): Promise<number>;
  /** Claims and completes jobs that do nothing, one per call. */
  work(options: WorkOptions): Promise<void>;
  /**
   * Claims up to `count` jobs in one call, measures its time, and completes the jobs. Missing if the system has no
   * such call.
   */
  claimMany?(count: number): Promise<ManyClaimed>;
  /** Adds `count` jobs in one call. */
  enqueue(count: number): Promise<void>;
  /**
   * Completes `count` pending jobs at once, as the history of a queue in use. Leaves the same rows as normal
   * completions.
   */
  finish(count: number): Promise<void>;
  /** `vacuum (analyze)`. */
  settle(): Promise<void>;
  /** Closes its connections and drops its database. */
  close(): Promise<void>;
}
