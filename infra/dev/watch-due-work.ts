/**
 * Notices due work that nobody takes under `leasehold dev`. A dev server may load the app only for a request, and it may have
 * no scheduler. So this calls `POST /v1/wake`. If that doesn't help, it tells the developer. `checkVariables` notices an
 * app that has not got the variables of `dev`.
 */
import http from 'node:http';
import https from 'node:https';
import { text } from 'node:stream/consumers';
import pg from 'pg';

import { inSchema } from '../../shared/database/in-schema.ts';
import { pause } from '../../shared/lib/async.ts';
import { MAX_WAKE_QUEUES } from '../../shared/lib/limits.ts';
import { webTimer } from '../../shared/lib/web-ports.ts';

interface WatchOptions {
  readonly databaseUrl: string;
  readonly schema?: string | undefined;
  /** Of Leasehold in the app, on this machine. */
  readonly url: string;
  readonly token: string;
  readonly print: (line: string) => void;
}

const PAUSE_MS = 1500;
/** A first request may have to wait for the compiler. */
const WAKE_MS = 30_000;
/** After so many calls for one queue, the developer gets advice. A server that is still starting gives no response. */
const MAX_CALLS = { responded: 4, silent: 20 };

/** A worker polls every 2 s. Pauses, limits, busy workers and workers that pull are reasons to wait. */
const WAITING = `
  with queues as (select * from leasehold.due_queues($1, 1))
  select queue, exists (select from queues where workers > 0) as is_busy from (
    select queue from queues
    where delivery = 'handler' and startable > 0 and workers + launching = 0 and oldest_due_at < now() - interval '2 s'
    union
    select queue from leasehold.schedules where paused_at is null and next_slot_at < now() - interval '2 s'
  ) waiting limit $1`;

/** Runs until `ended` aborts. Never rejects. */
export async function watchDueWork(options: WatchOptions, ended: AbortSignal): Promise<void> {
  const pool = new pg.Pool({ connectionString: options.databaseUrl, max: 1 });
  pool.on('error', () => undefined);
  const waitingSql = inSchema(WAITING, options.schema);
  const calls = new Map<string, typeof MAX_CALLS>();
  for (; !ended.aborted; await pause(webTimer, PAUSE_MS, ended)) {
    // The app may just be resetting its database.
    const { rows } = await pool
      .query<{ queue: string; is_busy: boolean }>(waitingSql, [MAX_WAKE_QUEUES])
      .catch(() => ({ rows: [] }));
    const waiting = rows.map(({ queue }) => queue);
    for (const queue of calls.keys()) if (!waiting.includes(queue)) calls.delete(queue);
    const queues = waiting.filter((queue) => calls.get(queue)?.responded !== MAX_CALLS.responded);
    if (queues.length === 0) continue;

    const status = await wake(options, queues, ended);
    if (rows[0]?.is_busy) continue;
    const kind = status === undefined ? 'silent' : 'responded';
    for (const queue of queues) {
      const counts = calls.get(queue) ?? { responded: 0, silent: 0 };
      calls.set(queue, counts);
      if ((counts[kind] += 1) === MAX_CALLS[kind])
        options.print(advise(queue, options.url, status));
    }
  }
  await pool.end();
}

/** Returns the status, or undefined without a response. */
async function wake(
  options: WatchOptions,
  queues: readonly string[],
  ended: AbortSignal,
): Promise<number | undefined> {
  const signal = AbortSignal.any([ended, AbortSignal.timeout(WAKE_MS)]);
  const app = options.schema ? await findApp(options, signal).catch(() => options) : options;
  return (await callApp(app, '/v1/wake', signal, { queues, next_due_at: new Date(0) }))?.status;
}

/** Only the apps know which path has which schema. So this asks the one at `url` for the others, and falls back on it. */
async function findApp(options: WatchOptions, signal: AbortSignal): Promise<WatchOptions> {
  type Session = { schema?: string; other_apps?: { path: string }[] };
  const ask = async (app: WatchOptions) =>
    JSON.parse((await callApp(app, '/session', signal))?.body ?? '') as Session;
  const hasSchema = ({ schema = 'leasehold' }: Session) => schema === options.schema;
  const first = await ask(options);
  if (hasSchema(first)) return options;
  for (const { path } of first.other_apps ?? []) {
    const other = { ...options, url: new URL(options.url).origin + path };
    if (await ask(other).then(hasSchema, () => false)) return other;
  }
  return options;
}

/**
 * Sends a GET, or a POST if there is a body. Returns undefined without a response. A dev server on this machine signs its own
 * certificate, which `fetch` would reject.
 */
function callApp(
  { url, token }: WatchOptions,
  path: string,
  signal: AbortSignal,
  body?: object,
): Promise<{ readonly status: number | undefined; readonly body: string } | undefined> {
  const options = {
    method: body ? 'POST' : 'GET',
    headers: { authorization: `Bearer ${token}`, 'content-type': 'application/json' },
    rejectUnauthorized: false,
    signal,
  };
  return new Promise<http.IncomingMessage>((resolve, reject) => {
    (url.startsWith('https:') ? https : http)
      .request(url + path, options, resolve)
      .on('error', reject)
      .end(body && JSON.stringify(body));
  })
    .then(async (response) => ({ status: response.statusCode, body: await text(response) }))
    .catch(() => undefined);
}

function advise(queue: string, url: string, status: number | undefined): string {
  const advice = `jobs in "${queue}" are due, but no worker is claiming them. Pass the job definition to leasehold({ jobs }). On a server, call jobs.start().`;
  if (status === 202) return advice;
  const elsewhere = `${url} returned ${status ?? 'no response'}. If your app is at a different URL, set LEASEHOLD_URL.`;
  return `${status === undefined ? '(ignore this if your app is still starting) ' : ''}${advice} ${elsewhere}`;
}

/**
 * Tries the token as soon as the app responds. Asking the app finds each tool that filters variables, also one that does it
 * inside of its process. Never rejects.
 */
export async function checkVariables(options: WatchOptions, ended: AbortSignal): Promise<void> {
  const { url, print } = options;
  while (await pause(webTimer, PAUSE_MS, ended)) {
    const body = (await callApp(options, '/session', ended))?.body;
    if (body === undefined) continue;
    if (/"code":"(?:unauthenticated|config_invalid)"/.test(body))
      print(`the app at ${url} rejected the dashboard sign-in link. ${FILTERED}`);
    // Vite and others clear the terminal when they start, and the first link with it.
    else if (body.includes('"scopes"')) printLink(options);
    return;
  }
}

/** Prints the link that signs the developer in. */
export function printLink({ url, token, print }: Omit<WatchOptions, 'databaseUrl'>): void {
  print(`the dashboard: ${url}/sign-in?token=${token}`);
}

const FILTERED =
  'If a tool filters environment variables, let DATABASE_URL and LEASEHOLD_* through (Turborepo: "passThroughEnv"; serverless-offline: --localEnvironment). NODE_ENV must not be "production".';
