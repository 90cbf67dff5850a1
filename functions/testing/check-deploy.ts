/** The public side of `checkDeploy`. The rest loads on first use, because it needs Node. */
import type { Jobs } from '../app/jobs-types.ts';

/** A job that the new code would stop. */
export interface DeployProblem {
  readonly id: string;
  readonly type: string;
  /**
   * The error that the job would get, such as `step_not_reached`, `branch_changed`, `unknown_type`,
   * `unsupported_schema_version` or `invalid_payload`. Two codes exist only here: `escalated` if the
   * job would wait for a person, as when a stored result no longer fits its schema, and
   * `replay_failed` if the handler threw before it reached its stored calls.
   */
  readonly code: string;
  readonly message: string;
  /** What to change before you deploy. */
  readonly remedy: string;
  /** How many unfinished jobs of this type have stored the same calls, including this one. */
  readonly count: number;
}

/**
 * Finds the unfinished jobs that the code in `jobs` would stop, before you deploy it. It reads a few
 * jobs of each type and place in read-only transactions, and replays them in memory.
 *
 * It runs no step, and no code after a job's last stored call. **Your middleware and the code
 * between the stored calls do run,** with `process.env` as `ctx.env`. Of a job without stored calls,
 * only the payload is parsed. The replay ends at the first new call that may run, such as an
 * `inserted` one, so it doesn't see the changes after that.
 *
 * Call it from a script or a test, because `jobs` can't write meanwhile.
 *
 * @param jobs the result of `leasehold()`. It reads the database of the option `database`, or on
 *   Cloudflare, the one at `process.env.DATABASE_URL`
 * @returns one job for each place and problem, or an empty list
 * @throws {LeaseholdError} `config_invalid`, `schema_mismatch` or `database_unavailable`
 * @example expect(await checkDeploy(jobs)).toEqual([]);
 */
export async function checkDeploy(jobs: Pick<Jobs, 'get'>): Promise<DeployProblem[]> {
  return await (await import('./find-stops.ts')).findStops(jobs);
}
