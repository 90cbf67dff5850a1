import { LeaseholdError } from '../../../shared/lib/errors.ts';
import type { Sql } from '../../../shared/lib/ports.ts';
import { REPLACE_HOST } from '../../app/leasehold.ts';
import type { ReplaceHost, Runtime } from '../../app/leasehold.ts';
import { createIdlePlatform } from '../../app/resident.ts';

/**
 * Gives the `jobs` of any platform this database, and a host that starts nothing. Returns the app's ports, which use its schema, and
 * the function that undoes this.
 *
 * @throws {LeaseholdError} `config_invalid`
 */
export function useTestHost(jobs: object, sql: Sql, env: object) {
  const replaceHost = Reflect.get(jobs, REPLACE_HOST) as ReplaceHost | undefined;
  if (replaceHost === undefined) {
    const message =
      'createTestQueue needs the object returned by leasehold(), from the same version of the package.';
    throw new LeaseholdError('config_invalid', message);
  }
  let ports!: Runtime['ports'];
  replaceHost((createRuntime) => {
    const runtime = createRuntime({
      env: env as NodeJS.ProcessEnv,
      sql,
      defaultEnvironment: 'test',
    });
    ports = runtime.ports;
    return { runtime, platform: createIdlePlatform(runtime, 'test') };
  });
  return { ports, restoreHost: () => replaceHost() };
}
