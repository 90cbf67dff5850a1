/**
 * The data folder of one run. Its name contains the process id, so that the next run can remove the folder of a
 * killed one.
 */
import { chmodSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { stopLeftoverPostgres } from '../../../infra/dev/postgres.ts';
import { isAlive } from '../../support/processes.ts';

const PREFIX = 'leasehold-bench-';

export async function makeBenchFolder(): Promise<string> {
  await removeLeftovers();
  const folder = mkdtempSync(join(tmpdir(), `${PREFIX}${process.pid}-`));
  chmodSync(folder, 0o755); // Postgres may run as another user
  return folder;
}

async function removeLeftovers(): Promise<void> {
  for (const name of readdirSync(tmpdir())) {
    const owner = name.startsWith(PREFIX) ? Number(name.slice(PREFIX.length).split('-')[0]) : NaN;
    if (!Number.isInteger(owner) || isAlive(owner)) continue;
    const folder = join(tmpdir(), name);
    try {
      await stopLeftoverPostgres(join(folder, 'cluster'));
      rmSync(folder, { recursive: true, force: true });
    } catch {
      // The folder belongs to another user or a running benchmark, so keep it.
    }
  }
}
