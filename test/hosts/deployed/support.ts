import { AUTH_SECRET } from '../support/host.ts';
import { createTestDatabase } from '../../support/database.ts';
import { startProgram } from '../../support/program.ts';
import { ROOT } from '../../../infra/generate/source-files.ts';
import { getSettings } from './apps.ts';
import type { HostName } from './apps.ts';

/** Runs `npm run accept` to its end. */
export async function accept(args: readonly string[], secret = AUTH_SECRET) {
  const env = { ...process.env, LEASEHOLD_AUTH_SECRET: secret };
  const program = startProgram(process.execPath, ['test/hosts/deployed/main.ts', ...args], {
    cwd: ROOT,
    env,
  });
  return { code: await program.exit, output: program.output() };
}

/** The settings of the prepared app, for an emulator: a new database, and no observer. */
export async function createSettings(host: HostName) {
  const db = await createTestDatabase({ clock: 'running' });
  return { db, settings: { ...getSettings(host), databaseUrl: db.pgUrl, observerUrl: '' } };
}
