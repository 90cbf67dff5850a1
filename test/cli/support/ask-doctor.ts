import type { Finding } from '../../../infra/cli/doctor/finding.ts';
import { createTestDatabase } from '../../support/database.ts';
import { createCliHarness } from './cli-harness.ts';
import type { CliHarness, RunOptions } from './cli-harness.ts';

/** The doctor's report, as JSON. */
export interface Report {
  readonly ok: boolean;
  readonly findings: readonly Finding[];
}

/** A deployment whose database has a running clock. The doctor would report a paused one as wrong. */
export async function createDoctorHarness(): Promise<CliHarness> {
  return await createCliHarness({ database: await createTestDatabase({ clock: 'running' }) });
}

/** Runs the doctor on the deployment of a test. */
export async function askDoctor(
  cli: CliHarness,
  options: RunOptions = {},
): Promise<Report & { readonly code: number }> {
  const env = { DATABASE_URL: cli.app.database.pgUrl, ...options.env };
  const { code, out } = await cli.run(['doctor', '--json'], { ...options, env });
  return { code, ...(JSON.parse(out) as Report) };
}
