/** The public side of `checkDeploy`. The rest loads on first use, because it needs Node. */
import type { Jobs } from '../app/jobs-types.ts';
import type { DeployProblem } from './deploy-problem.ts';

/**
 * Finds the unfinished jobs that the code in `jobs` would stop, before you deploy it. It reads a
 * few jobs of each type and place in read-only transactions, and replays them in memory.
 *
 * It runs no step, and no code after a job's last stored call. **Your middleware and the code
 * between the stored calls do run,** with `process.env` as `ctx.env`. Of a job without stored
 * calls, only the payload is parsed. The replay ends at the first new call that may run, such as an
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
