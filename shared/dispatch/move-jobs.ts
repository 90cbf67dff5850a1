/** Only an app that has given a type another queue loads this file. */
import { callValue } from '../database/call-sql.ts';
import { errorFields } from '../lib/errors.ts';
import type { Logger, Sql } from '../lib/ports.ts';

/** A type that had another queue in an earlier version of the code. */
export type Move = { readonly type: string; readonly from: string; readonly to: string };

/** Lets unfinished jobs follow their type to its new queue. Returns whether any have moved: then more may be left. */
export async function moveJobs(sql: Sql, log: Logger, moves: readonly Move[]): Promise<boolean> {
  let hasMoved = false;
  for (const move of moves) {
    try {
      const jobs = await callValue(sql, 'move_jobs', move);
      if (jobs === 0) continue;
      log.info('jobs_moved', { ...move, jobs });
      hasMoved = true;
    } catch (error) {
      log.warn('jobs_not_moved', { ...move, ...errorFields(error) });
    }
  }
  return hasMoved;
}
