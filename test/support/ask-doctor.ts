import type { Finding } from '../../infra/cli/doctor/finding.ts';
import type { AppWithCli, RunOptions } from './with-cli.ts';

/** The doctor's report, as JSON. */
export interface Report {
  readonly ok: boolean;
  readonly findings: readonly Finding[];
}

/** Runs the doctor on the deployment of a test. It reports a paused clock as wrong, so a healthy one needs `clock: 'running'`. */
export async function askDoctor(
  cli: AppWithCli,
  options: RunOptions = {},
): Promise<Report & { readonly code: number }> {
  const env = { DATABASE_URL: cli.app.database.pgUrl, ...options.env };
  const { code, out } = await cli.run(['doctor', '--json'], { ...options, env });
  return { code, ...(JSON.parse(out) as Report) };
}
