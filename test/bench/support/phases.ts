/**
 * Splits a run into its start-up and the rest. A new process opens connections and compiles its code, and each new Postgres
 * backend plans its queries. In a short run, that can decide which system looks faster.
 */

export interface Phases {
  /** From the start until the first jobs have run. See `countStartUpJobs`. */
  readonly startUpMs: number;
  /** The rate of the other jobs, until the database has every completion. `NaN` if there are no others. */
  readonly steadyPerSecond: number;
}

/** A quarter of the jobs, rounded up to whole rounds of the slots, because the jobs of one round tend to end together. */
export function countStartUpJobs(jobs: number, slots: number): number {
  return Math.min(jobs, slots * Math.ceil(jobs / 4 / slots));
}

/** @param times values of `monotonicMs`. At `warmAt`, the jobs of the start-up had run */
export function splitRun(
  jobs: number,
  slots: number,
  { begunAt, warmAt, endedAt }: Readonly<Record<'begunAt' | 'warmAt' | 'endedAt', number>>,
): Phases {
  const others = jobs - countStartUpJobs(jobs, slots);
  return {
    startUpMs: warmAt - begunAt,
    steadyPerSecond: others === 0 ? Number.NaN : (1000 * others) / (endedAt - warmAt),
  };
}

/** All processes of a machine share this clock. */
export function monotonicMs(): number {
  return Number(process.hrtime.bigint()) / 1e6;
}
