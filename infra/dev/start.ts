/**
 * `npm start` runs the demo shop in docs/examples/tea-shop/ locally, or just the service with `--empty`. It generates secrets and
 * runs `wrangler dev` through the same launcher as `leasehold dev`.
 */
import { cpSync, openSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { parseArgs } from 'node:util';

import { buildSync } from 'esbuild';

import { createClient } from '../../shared/client/client.ts';
import { parseConnectionString } from '../../shared/database/neon.ts';
import { isLoopback } from '../../shared/lib/http.ts';
import { SCOPES } from '../../shared/lib/names.ts';
import { addTasks, runAgents, SUPPORT_QUEUE } from './demo-agent.ts';
import { runWithDatabase, SIGNALS } from './dev.ts';
import type { Launch, Local } from './dev.ts';
import { commandLine, freePort } from './processes.ts';
import { localSecrets, localToken } from './secrets.ts';
import { openStateFolder, ROOT, writePrivateFile } from './state-folder.ts';
import type { StateFolder } from './state-folder.ts';

/** The preferred port. If it is taken, a free port is used instead. */
const DEFAULT_PORT = 8787;
const START_POLL_MS = 200;
const CRON_MS = 60_000;
const THIS_MACHINE = '127.0.0.1:* localhost:* [::1]:*';

const HELP = `Runs a small shop with Leasehold on this machine: Postgres, a Cloudflare Worker and its cron.

Usage: npm start [-- options]

Options
  --empty        start only the dashboard and the API, without the shop and its jobs
  --port <port>  port of the HTTP API (default: ${DEFAULT_PORT}, or another one if that is taken)
  --help         show this help

Environment
  DATABASE_URL   use this database instead of the built-in Postgres, and migrate its schema "leasehold". It implies
                 --empty. The Worker connects to *.neon.tech, or to any other Postgres without TLS.

Data and secrets are in .leasehold/. To start again from scratch, delete that folder.`;

/** An app that `npm start` can run: either the demo shop or the standalone service. */
interface App {
  readonly databaseName: string;
  /** The URL path where Leasehold is mounted. The next field is the URL path of the dashboard. */
  readonly path: string;
  readonly dashboard: string;
  /** Returns the job to enqueue in the example `curl` command. */
  firstJob(origin: string): object;
}

const SHOP: App = {
  databaseName: 'shop',
  path: '/leasehold',
  dashboard: '/leasehold',
  firstJob: () => ({
    queue: 'orders',
    type: 'order.fulfil',
    payload: { customer: 'you', tea: 'oolong', cents: 1200 },
  }),
};

const SERVICE: App = {
  databaseName: 'leasehold',
  path: '',
  dashboard: '/dashboard',
  firstJob: (origin) => ({
    queue: 'http',
    type: 'http.request',
    payload: { url: `${origin}/v1/health`, method: 'GET' },
  }),
};

let isStopping = false;
for (const signal of SIGNALS) {
  process.on(signal, () => {
    if (!isStopping) console.log('Stopping …');
    isStopping = true;
  });
}

try {
  const { help, empty, port } = parseArguments();
  if (help) console.log(HELP);
  else await start(await choosePort(port), empty || process.env['DATABASE_URL'] ? SERVICE : SHOP);
} catch (error) {
  if (!isStopping) {
    console.error(error instanceof Error ? error.message : error);
    process.exitCode = 1;
  }
}

function parseArguments() {
  const options = {
    help: { type: 'boolean', short: 'h', default: false },
    empty: { type: 'boolean', default: false },
    port: { type: 'string' },
  } as const;
  try {
    return parseArgs({ options }).values;
  } catch (error) {
    const [first = ''] = (error as Error).message.split('. ');
    throw new Error(`${first.replace(/\.?$/, '.')} For help: npm start -- --help`);
  }
}

async function choosePort(option: string | undefined): Promise<number> {
  const wanted = option === undefined ? DEFAULT_PORT : Number(option);
  if (!Number.isInteger(wanted) || wanted < 1 || wanted > 65_535) {
    throw new Error(`--port must be a number from 1 to 65535, not "${option}".`);
  }
  if (option !== undefined) return wanted;
  return await freePort(wanted).catch(() => {
    console.log(`· port ${wanted} is taken, using another one`);
    return freePort();
  });
}

async function start(port: number, app: App): Promise<void> {
  const { env } = process;
  // Validate the URL now. The Worker would also reject an invalid URL, but with a less helpful message.
  if (env['DATABASE_URL']) parseConnectionString(env['DATABASE_URL']);
  const state = openStateFolder();
  const { workerVariables, workerStorage, workerLog } = state;
  const command = [
    join(ROOT, 'node_modules/.bin/wrangler'),
    'dev',
    '--env=', // use the top-level settings in wrangler.toml
    '--ip=127.0.0.1',
    `--port=${port}`,
    `--env-file=${workerVariables}`,
    `--persist-to=${workerStorage}`,
    ...(app === SHOP ? prepareShop(state) : []),
  ];
  const print = (line: string): void => console.log(`· ${line}`);
  const code = await runWithDatabase(
    { command, folder: ROOT, env, print, databaseName: app.databaseName },
    (local) => {
      print('starting the Worker');
      return prepareWorker(local, `http://127.0.0.1:${port}`, app);
    },
  );
  if (code !== 0) throw new Error(`The Worker has stopped. See ${workerLog}`);
}

function prepareWorker(local: Local, origin: string, app: App): Launch {
  const url = `${origin}${app.path}`;
  const { state, lock } = local;
  const secrets = localSecrets(state.secrets);
  const settings = Object.entries({
    LEASEHOLD_AUTH_SECRET: secrets.authSecret,
    WEBHOOK_SECRETS: secrets.webhookSecret,
    // Only allow webhooks to be sent to this machine.
    WEBHOOK_HOSTS: THIS_MACHINE,
  });
  const lines = settings.map(([name, value]) => `${name}='${value}'\n`);
  writePrivateFile(state.workerVariables, lines.join(''));
  writePrivateFile(state.workerLog, '');
  // Clear wrangler's storage, because the wake-up timer that the previous run left there may be for a different database.
  rmSync(state.workerStorage, { recursive: true, force: true });
  return {
    // The last three variables keep wrangler offline, and make it store its settings and logs inside this checkout.
    variables: {
      LEASEHOLD_DEV: '1',
      LEASEHOLD_DEV_TOKEN: secrets.devToken,
      LEASEHOLD_URL: url,
      CLOUDFLARE_CF_FETCH_ENABLED: 'false',
      WRANGLER_SEND_METRICS: 'false',
      XDG_CONFIG_HOME: join(state.path, 'config'),
    },
    output: openSync(state.workerLog, 'a'),
    whileRunning: async (pid, signal) => {
      const claims = { subject: 'local-developer', scopes: SCOPES, days: 1 };
      const token = await localToken(secrets.authSecret, claims);
      writePrivateFile(state.authorization, `authorization: Bearer ${token}\n`);
      await waitForWorker(url, token, signal);
      lock.note({ url, server: { pid, command: commandLine(pid) } });
      // Trigger the cron handler ourselves, because `wrangler dev` doesn't run cron triggers.
      const runCron = () => fetch(`${origin}/cdn-cgi/handler/scheduled`).catch(() => undefined);
      setInterval(() => void runCron(), CRON_MS).unref();
      const workflow = app === SHOP ? await openShop(url, token) : undefined;
      console.log(banner(app, origin, secrets.devToken, local, workflow));
      if (app === SHOP) await openSupport(url, token, secrets.authSecret, signal);
    },
  };
}

async function waitForWorker(url: string, token: string, signal: AbortSignal): Promise<void> {
  const headers = { authorization: `Bearer ${token}` };
  for (;;) {
    const response = await fetch(`${url}/v1/ready`, { headers, signal }).catch(() => undefined);
    if (response?.ok === true) return;
    if (response !== undefined) {
      throw new Error(`The Worker is not ready (${response.status}): ${await response.text()}`);
    }
    await pause(START_POLL_MS, undefined, { signal });
  }
}

/**
 * Enqueues the demo's initial jobs, and returns the id of the workflow that the banner links to. Unique keys prevent duplicates
 * after a restart.
 */
async function openShop(url: string, token: string): Promise<string> {
  const client = createClient({ url, token });
  const order = { customer: 'robinson', crates: 6 };
  const { id } = await client.enqueue('order.wholesale', order, {
    queue: 'wholesale',
    uniqueKey: 'first',
  });
  await client.enqueue('shop.open', {}, { queue: 'shop', uniqueKey: 'open' });
  return id;
}

/** Fills the demo's task board, and lets each agent work under its own name. The shop keeps running if that fails. */
async function openSupport(
  url: string,
  token: string,
  authSecret: string,
  signal: AbortSignal,
): Promise<void> {
  const connect = async (subject: string) => {
    const agent = { subject, scopes: ['work', 'read'], queues: [SUPPORT_QUEUE], days: 1 };
    return createClient({ url, token: await localToken(authSecret, agent) });
  };
  try {
    await addTasks(createClient({ url, token }));
    await runAgents(await connect('refund-agent'), await connect('tea-agent'), signal);
  } catch (error) {
    if (!isStopping && !signal.aborted)
      console.error(`· the demo's agents have stopped: ${String(error)}`);
  }
}

/**
 * Builds the demo shop's chat page, and returns the wrangler arguments for running the shop. The page is built into
 * `.leasehold/`, to keep build files out of the example's folder.
 */
function prepareShop({ path }: StateFolder): string[] {
  const example = join(ROOT, 'docs/examples/support-agent');
  const assets = join(path, 'shop');
  const tsconfig = join(ROOT, 'docs/examples/tea-shop/tsconfig.json');
  cpSync(join(example, 'public'), assets, { recursive: true });
  buildSync({
    entryPoints: [join(example, 'src/page.tsx')],
    outdir: assets,
    tsconfig,
    bundle: true,
    minify: true,
    format: 'esm',
    jsx: 'automatic',
  });
  return [
    `--config=${join(ROOT, 'docs/examples/tea-shop/wrangler.jsonc')}`,
    `--tsconfig=${tsconfig}`,
    `--assets=${assets}`,
  ];
}

/** Returns the message that `npm start` prints when it is ready, including a `curl` command to copy and paste. */
function banner(
  app: App,
  origin: string,
  devToken: string,
  { state, database }: Local,
  workflow: string | undefined,
): string {
  // Have curl read the token from a file, to keep it out of the shell history and the process list.
  const authorization = `-H @${quoted(state.authorization)}`;
  // The sign-in link only works if the database is on this machine.
  const signIn = isLoopback(new URL(database.url).hostname)
    ? `Open the dashboard (this link signs you in):\n\n  ${origin}${app.dashboard}/sign-in?token=${devToken}`
    : `Open ${origin}${app.dashboard}, and sign in with the token in ${state.authorization}`;
  const tour = `
  your task ${origin}${app.dashboard}/queues/${SUPPORT_QUEUE}
  events    ${origin}${app.dashboard}/outbox
  workflow  ${origin}${app.dashboard}/jobs/${workflow}
  AI chat   ${origin}
  code      docs/examples/tea-shop/`;
  return `
${app === SHOP ? 'A demo tea shop is running. Some jobs fail on purpose, and a task waits for you.' : 'Leasehold is ready.'}

${signIn}

Add a job:

  curl -sS ${origin}${app.path}/v1/jobs ${authorization} -H 'content-type: application/json' -d '${JSON.stringify(app.firstJob(origin))}'
${app === SHOP ? tour : ''}
  database  ${database.description}
  logs      ${state.workerLog}

Ctrl-C stops everything. Your data is stored in ${database.dataFolder ?? 'your database'}
`;
}

/** Quotes a path for a POSIX shell. */
function quoted(path: string): string {
  return `'${path.replaceAll("'", `'\\''`)}'`;
}
