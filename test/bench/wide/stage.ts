/** A feature's app in this process, with its HTTP API on a local port. */
import { setTimeout as pause } from 'node:timers/promises';
import { neon, neonConfig } from '@neondatabase/serverless';
import pg from 'pg';
import { mcp } from '../../../functions/package/mcp.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { clearJobs } from '../../../functions/package/testing.ts';
import { createCliClient } from '../../../infra/cli/cli.ts';
import { runCommandLine } from '../../../infra/cli/program.ts';
import { startSqlEndpoint } from '../../../infra/dev/sql-endpoint/endpoint.ts';
import { startLoopbackServer } from '../../support/loopback-server.ts';
import { TIMEOUT_MS } from '../support/app-process.ts';
import type { BenchDatabase } from '../support/bench-database.ts';
import { SILENT_LOGGER } from '../support/silent-logger.ts';
import type { Feature, Round, Shape } from './feature.ts';
import { plain, settle } from './jobs.ts';
import { UNCOUNTED } from './meter.ts';

const POLL_MS = 25;
const DEAD_LANE = 8;

export interface Stage {
  round(shape: Shape): Round;
  /** Removes what the last round has left. */
  clear(): Promise<void>;
  close(): Promise<void>;
}

export async function openStage(database: BenchDatabase, { app }: Feature): Promise<Stage> {
  const pool = openPool(database);
  const token = crypto.randomUUID();
  const jobs = leasehold({
    jobs: [plain],
    ...app,
    use: [mcp, ...(app?.use ?? [])],
    database: pool,
    environment: 'test',
    logger: SILENT_LOGGER,
    access: ({ headers }) =>
      headers.get('authorization') === `Bearer ${token}`
        ? { name: 'bench', scopes: 'everything', events: 'all' }
        : undefined,
  });
  const server = await startLoopbackServer();
  server.serve(jobs.handler);
  const url = server.url('/leasehold');
  const client = createCliClient({ url, token });
  const { hostname: host, port } = new URL(database.url);
  const endpoint = await startSqlEndpoint({ upstream: { host, port: Number(port || 5432) } });
  neonConfig.fetchEndpoint = endpoint.url;
  const ways: Omit<Round, keyof Shape | 'ids'> = {
    jobs,
    pool,
    neon: neon(database.url),
    client,
    api: client.api,
    sql: async (text, values) => (await pool.query(text, values)).rows as never[],
    cli: (args, stdin) => runCommand({ LEASEHOLD_URL: url, LEASEHOLD_TOKEN: token }, args, stdin),
    mcp: (name, input) => callTool(`${url}/mcp`, token, name, input),
    work: async () => {
      const worker = await jobs.start({ concurrency: 10 });
      try {
        await untilAllEnded(pool);
      } finally {
        await worker.stop({ timeout: '0 s' });
      }
    },
  };
  await jobs.runDue({ stopAfter: '0 s' }); // stores what the code declares
  return {
    round: (shape) => ({ ...shape, ...ways, ids: [] }),
    clear: async () => {
      await clearJobs(pool);
      await pool.query('delete from leasehold.schedules');
      await settle(ways);
    },
    close: async () => {
      await Promise.all([server.close(), endpoint.close()]);
      await pool.end();
    },
  };
}

/** Its connections never close, because the meter can't read the time of one that has. */
export function openPool({ url }: BenchDatabase): pg.Pool {
  const pool = new pg.Pool({ connectionString: url, max: 10, idleTimeoutMillis: 0 });
  pool.on('error', () => undefined); // dropping the database closes idle connections
  return pool;
}

async function untilAllEnded(pool: pg.Pool): Promise<void> {
  const deadline = performance.now() + TIMEOUT_MS / 2;
  const live = `${UNCOUNTED} select from leasehold.job_state where lane <> ${DEAD_LANE} limit 1`;
  while ((await pool.query(live)).rowCount !== 0) {
    if (performance.now() > deadline) throw new Error('Some jobs have not ended.');
    await pause(POLL_MS);
  }
}

async function runCommand<Output>(
  env: Record<string, string>,
  args: readonly string[],
  stdin: unknown,
): Promise<Output> {
  const printed = { out: '', err: '' };
  const code = await runCommandLine([...args, '--json'], {
    out: (text) => void (printed.out += text),
    err: (text) => void (printed.err += text),
    env,
    columns: undefined,
    colours: { out: false, err: false },
    readStdin: async () => new TextEncoder().encode(JSON.stringify(stdin)),
    ask: undefined,
    folder: '.',
    now: Date.now,
    signal: new AbortController().signal,
  });
  if (code !== 0) throw new Error(`leasehold ${args[0]} exited with ${code}: ${printed.err}`);
  return JSON.parse(printed.out) as Output;
}

/** Sends the message without the SDK's client, whose own time would count as the app's. */
async function callTool<Output>(
  url: string,
  token: string,
  name: string,
  input: object,
): Promise<Output> {
  const response = await fetch(url, {
    method: 'POST',
    headers: {
      authorization: `Bearer ${token}`,
      accept: 'application/json, text/event-stream',
      'content-type': 'application/json',
      'mcp-protocol-version': '2025-06-18',
    },
    body: JSON.stringify({
      jsonrpc: '2.0',
      id: 1,
      method: 'tools/call',
      params: { name, arguments: input },
    }),
  });
  const text = await response.text();
  // A stream has the message in its one line of data.
  const { result } = JSON.parse(text.slice(text.indexOf('{'))) as {
    result?: { isError?: boolean; content: [{ text: string }] };
  };
  if (result === undefined || result.isError) throw new Error(`The tool ${name} failed: ${text}`);
  return JSON.parse(result.content[0].text) as Output;
}
