import { existsSync } from 'node:fs';

/** The folder above the `bin/` of the Postgres that has PL/Proxy. */
export const FRONT_BINARIES = '/usr/lib/postgresql/15';
export const NO_PLPROXY = 'Install the Debian package postgresql-15-plproxy.';

/** Whether the tests of the front run. CI sets `TEST_FRONT`, so that they fail there if PL/Proxy is missing. */
export function runsFrontTests(): boolean {
  return process.env['TEST_FRONT'] === 'required' || existsSync(`${FRONT_BINARIES}/lib/plproxy.so`);
}
