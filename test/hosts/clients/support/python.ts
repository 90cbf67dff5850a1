/** Runs other people's Python tools against an app on loopback. */
import { delimiter, join } from 'node:path';
import { onTestFinished, vi } from 'vitest';

import { apiDocs } from '../../../../functions/package/api-docs.ts';
import { metrics } from '../../../../functions/package/metrics.ts';
import { leasehold } from '../../../../functions/package/node.ts';
import { SCOPES } from '../../../../shared/lib/names.ts';
import { LEASEHOLD_AUTH_SECRET, signToken } from '../../../support/app.ts';
import { createTestDatabase } from '../../../support/database.ts';
import { serveFetch } from '../../../support/loopback-server.ts';
import { findPeer } from '../../../support/peers.ts';
import { startProgram } from '../../../support/program.ts';
import { RecordingLog } from '../../../support/recording-log.ts';
import { createFolder } from '../../support/sample-app.ts';

export const LONG = { timeout: 1_800_000 };

type Options = Parameters<typeof leasehold>[0];

/** Runs a command in the tools' environment. Rejects with its output if it fails. */
export async function runTool(
  [command = '', ...args]: readonly string[],
  cwd: string,
  variables: Readonly<Record<string, string>> = {},
): Promise<string> {
  const PATH = [join(findPeer('clients'), 'bin'), process.env['PATH']].join(delimiter);
  const env = { PATH, LANG: 'C.UTF-8', ...variables };
  const program = startProgram(command, args, { cwd, env });
  onTestFinished(() => program.signal('SIGKILL'));
  if ((await program.exit) !== 0) throw new Error(`${command} failed:\n${program.output()}`);
  return program.output();
}

/** Serves an app for this test, and returns a token with all scopes. No worker runs. */
export async function serveApp({ jobs = [], use = [] }: Partial<Options> = {}) {
  const db = await createTestDatabase({ clock: 'real' });
  onTestFinished(() => db.drop());
  vi.stubEnv('LEASEHOLD_AUTH_SECRET', LEASEHOLD_AUTH_SECRET);
  const logger = new RecordingLog();
  const app = leasehold({ jobs, use: [apiDocs, metrics, ...use], database: db.pool, logger });
  const server = await serveFetch((request) => app.fetch(request));
  onTestFinished(() => server.close());
  const token = await signToken(SCOPES.join(' '));
  return { app, pool: db.pool, logger, url: server.url('/leasehold'), token };
}

/** Rejects if Schemathesis gets a 5xx, or a response that the OpenAPI document doesn't allow. */
export async function runSchemathesis(options: string): Promise<string> {
  const { url, token } = await serveApp();
  const checks = [
    'not_a_server_error',
    'status_code_conformance',
    'content_type_conformance',
    'response_headers_conformance',
    'response_schema_conformance',
  ];
  // The stream of `followEventLog` has no end.
  const command = `schemathesis run ${url}/openapi.json --url ${url} --checks ${checks.join()}
    --exclude-operation-id followEventLog --request-timeout 300 --suppress-health-check all
    --seed 1 ${options}`;
  const header = `--header=Authorization: Bearer ${token}`;
  return await runTool([...command.split(/\s+/), header], createFolder());
}
