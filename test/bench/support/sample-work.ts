import { percentile } from './stats.ts';
import type { QueueSystem } from './systems/queue-system.ts';

/** Measurements since the previous sample. */
export interface WorkSample {
  /** Time from the start of the work to the end of the sample. */
  readonly atSeconds: number;
  /** Completed jobs per second. */
  readonly rate: number;
  readonly claimMs: readonly number[];
  readonly claimP50: number;
  readonly claimP99: number;
  /** Jobs that should have been added by now, but are not completed. */
  readonly backlog: number;
  /** Dead rows in all tables, from the statistics of Postgres. */
  readonly deadRows: number;
}

export interface SampledWork {
  /** @param expected number of jobs that should have been added by now */
  sample(expected: number): Promise<WorkSample>;
  /** Stops the work. Rejects if it failed. */
  stop(): Promise<void>;
}

/** Runs a system until it is stopped, and takes samples. */
export function sampleWork(
  system: QueueSystem,
  { clients }: { readonly clients: number },
): SampledWork {
  const stopping = new AbortController();
  const begun = performance.now();
  let from = begun;
  let completed = 0;
  let before = 0;
  let claimMs: number[] = [];
  const working = system.work({
    clients,
    signal: stopping.signal,
    onJob: (ms) => {
      completed += 1;
      claimMs.push(ms);
    },
  });
  working.catch(() => undefined); // stop() reports the error
  return {
    sample: async (expected) => {
      const now = performance.now();
      const taken = claimMs;
      const sample = {
        atSeconds: (now - begun) / 1000,
        rate: ((completed - before) * 1000) / (now - from),
        claimMs: taken,
        claimP50: percentile(taken, 50),
        claimP99: percentile(taken, 99),
        backlog: expected - completed,
      };
      claimMs = [];
      before = completed;
      from = now;
      const { rows } = await system.database.pool.query<{ dead: number }>(
        'select coalesce(sum(n_dead_tup), 0)::int as dead from pg_catalog.pg_stat_user_tables',
      );
      return { ...sample, deadRows: rows[0]?.dead ?? 0 };
    },
    stop: async () => {
      stopping.abort();
      await working;
    },
  };
}
