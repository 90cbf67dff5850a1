import { existsSync } from 'node:fs';

/** The folder above the `bin/` of the Postgres that has PL/Proxy. */
export const ROUTER_BINARIES = '/usr/lib/postgresql/15';
export const NO_PLPROXY = 'Install the Debian package postgresql-15-plproxy.';

/** Whether the tests of the shard router run. */
export function runsRouterTests(): boolean {
  return existsSync(`${ROUTER_BINARIES}/lib/plproxy.so`);
}
