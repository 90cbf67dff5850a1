/** Connects a script to an app's database, whichever host the app was written for. */
import type { Sql } from '../../../shared/lib/ports.ts';
import { DATABASE_OPTION } from '../../app/leasehold.ts';
import { createJsonLogger } from '../../app/logger.ts';
import { openDatabase } from './pg.ts';

type GetDatabase = () => Parameters<typeof openDatabase>[0];

/**
 * Opens the app's option `database`, or else `DATABASE_URL`. `env` is this process's environment.
 */
export async function openAppDatabase(jobs: object): Promise<{ sql: Sql; env: NodeJS.ProcessEnv }> {
  const { env } = process;
  const getDatabase = Reflect.get(jobs, DATABASE_OPTION) as GetDatabase | undefined;
  return { sql: await openDatabase(getDatabase?.(), env, createJsonLogger()), env };
}
