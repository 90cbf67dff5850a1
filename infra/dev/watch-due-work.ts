/**
 * During `leasehold dev`, watches for due jobs that no worker is claiming. Jobs can get stuck like this because a dev server may
 * have no scheduler, and may not even load the app until a request arrives. The watcher calls `POST /v1/wake`, and prints advice
 * if that doesn't help.
 *
 * This file also has `checkVariables`, which checks that the app received the environment variables that `dev` set.
 */
import http from 'node:http';
import https from 'node:https';
import { text } from 'node:stream/consumers';
import pg from 'pg';

import { inSchema } from '../../shared/database/in-schema.ts';
import { toPgUrl } from '../../shared/database/pg-url.ts';
import { pause } from '../../shared/lib/async.ts';
import { sendToEitherSlash } from '../../shared/lib/either-slash.ts';
import { MAX_WAKE_QUEUES } from '../../shared/lib/limits.ts';
import { webTimer } from '../../shared/lib/web-ports.ts';

interface WatchOptions {
  readonly databaseUrl: string;
  readonly schema?: string | undefined;
  /** The local URL where the app serves Leasehold. */
  readonly url: string;
  readonly token: string;
  readonly print: (line: string) => void;
}

const PAUSE_MS = 1500;
/** The timeout for a wake request. It is long because the dev server may have to compile the app first. */
const WAKE_MS = 30_000;
/**
 * How many wake requests to send for a queue before printing advice. The limit is higher for requests that get no response,
 * because the server may still be starting.
 */
const MAX_CALLS = { responded: 4, silent: 20 };

/**
 * Finds queues with work that has been due for more than 2 s, which is a worker's polling interval. Ignores jobs that are waiting
 * for a good reason: the queue is paused, is at a limit, has busy workers, or is served by pull workers.
 */
const WAITING = `
  with queues as (select * from leasehold.due_queues($1, 1))
  select queue, exists (select from queues where workers > 0) as is_busy from (
    select queue from queues
    where delivery = 'handler' and startable > 0 and workers + launching = 0 and oldest_due_at < now() - interval '2 s'
    union
    select queue from leasehold.schedules where paused_at is null and next_slot_at < now() - interval '2 s'
  ) waiting limit $1`;

/** Polls for unclaimed work and wakes the app, until `ended` aborts. Never rejects. */
export async function watchDueWork(options: WatchOptions, ended: AbortSignal): Promise<void> {
  const pool = new pg.Pool({ connectionString: toPgUrl(options.databaseUrl), max: 1 });
  pool.on('error', () => undefined);
  const waitingSql = inSchema(WAITING, options.schema);
  const calls = new Map<string, typeof MAX_CALLS>();
  for (; !ended.aborted; await pause(webTimer, PAUSE_MS, ended)) {
    // Ignore query errors, because the app may be in the middle of resetting its database.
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

/** Sends a wake request. Returns the HTTP status, or undefined if there was no response. */
async function wake(
  options: WatchOptions,
  queues: readonly string[],
  ended: AbortSignal,
): Promise<number | undefined> {
  const signal = AbortSignal.any([ended, AbortSignal.timeout(WAKE_MS)]);
  const app = options.schema ? await findApp(options, signal).catch(() => options) : options;
  return (await callApp(app, '/v1/wake', signal, { queues, next_due_at: new Date(0) }))?.status;
}

/**
 * Finds the app that uses `options.schema`. We don't know which path serves which schema, so we ask the app at `url` for the
 * other apps' paths and check each one. Falls back to `url` if none matches.
 */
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
 * Sends a GET, or a POST if there is a body. Returns undefined if there is no response. Uses Node's HTTP client, because `fetch`
 * would reject a local dev server's self-signed certificate.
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
  const send = async (to: string): Promise<Response> => {
    const response = await new Promise<http.IncomingMessage>((resolve, reject) => {
      (to.startsWith('https:') ? https : http)
        .request(to, options, resolve)
        .on('error', reject)
        .end(body && JSON.stringify(body));
    });
    const { statusCode: status = 500, headers } = response;
    const init = { status, headers: { location: headers.location ?? '' } };
    return new Response((await text(response)) || null, init);
  };
  return sendToEitherSlash(url + path, send)
    .then(async (response) => ({ status: response.status, body: await response.text() }))
    .catch(() => undefined);
}

function advise(queue: string, url: string, status: number | undefined): string {
  const advice = `jobs in "${queue}" are due, but no worker is claiming them. Pass the job definition to leasehold({ jobs }). On a server, call jobs.start(). If another Worker runs them, look for wake_failed in the log.`;
  if (status === 202) return advice;
  const elsewhere = `${url} returned ${status ?? 'no response'}. If your app is at a different URL, set LEASEHOLD_URL.`;
  return `${status === undefined ? '(ignore this if your app is still starting) ' : ''}${advice} ${elsewhere}`;
}

/**
 * Checks that the app received the environment variables from `leasehold dev`. The dev token is one of them, so we wait for the
 * app to come up, and see whether it accepts that token. We have to ask the app itself, because some tools filter variables
 * inside the app's process. Never rejects.
 */
export async function checkVariables(options: WatchOptions, ended: AbortSignal): Promise<void> {
  const { url, print } = options;
  while (await pause(webTimer, PAUSE_MS, ended)) {
    const body = (await callApp(options, '/session', ended))?.body;
    if (body === undefined) continue;
    if (/"code":"(?:unauthenticated|config_invalid)"/.test(body))
      print(`the app at ${url} rejected the dashboard sign-in link. ${FILTERED}`);
    // Print the link again, because Vite and other dev servers clear the terminal when they start.
    else if (body.includes('"scopes"')) printLink(options);
    return;
  }
}

/** Prints the dashboard's sign-in link. */
export function printLink({ url, token, print }: Omit<WatchOptions, 'databaseUrl'>): void {
  print(`the dashboard: ${url}/sign-in?token=${token}`);
}

const FILTERED =
  'If a tool filters environment variables, let DATABASE_URL and LEASEHOLD_* through (Turborepo: "passThroughEnv"; serverless-offline: --localEnvironment). A Worker also needs NODE_OPTIONS, and must run on this machine, so without --remote. NODE_ENV must not be "production".';
