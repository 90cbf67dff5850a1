import * as fc from 'fast-check';
import { SignJWT } from 'jose';
import type pg from 'pg';

import { createApp } from '../../../functions/http/app.ts';
import type { App } from '../../../functions/http/app.ts';
import type { HttpDeps } from '../../../functions/http/route.ts';
import { Waits } from '../../../shared/api/operation.ts';
import { createDispatchState } from '../../../shared/dispatch/platform.ts';
import { createSingleBatchFeed } from '../../../shared/history/feed.ts';
import { createRegistry } from '../../../shared/handlers/registry.ts';
import { MAX_POLL_MS, waitAtMost } from '../../../shared/lib/async.ts';
import { parseConfig } from '../../../shared/lib/config.ts';
import { SCOPES } from '../../../shared/lib/names.ts';
import type { Sql } from '../../../shared/lib/ports.ts';
import { webClock, webIds, webOutbound, webTimer } from '../../../shared/lib/web-ports.ts';
import { createIsolateMetrics } from '../../../shared/metrics/metrics.ts';
import { timerOf } from '../../support/timer-of.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { seededRandom } from '../../support/seeded-random.ts';
import { fuzzRequest } from './fuzz-requests.ts';
import type { FuzzRequest } from './fuzz-requests.ts';

const SECRET = 'a-secret-for-the-fuzz-of-32-bytes-or-more';
/** The longest real time for one request. */
const HANG_MS = 20_000;
const DAY_SECONDS = 86_400;

export interface FuzzReport {
  /** Number of answers per status. */
  readonly statuses: ReadonlyMap<number, number>;
  /** The smallest request that broke a rule, and the rule. Or undefined. */
  readonly fault: string | undefined;
}

/**
 * Sends invalid requests to the whole app with a real database. Each answer must come in time and not be a 5xx. A
 * refused request must get a problem document and change nothing in the database.
 *
 * @param options.seed the same seed sends the same requests
 * @param options.onRequest called after each request
 */
export async function fuzz(options: {
  readonly sql: Sql;
  readonly pool: pg.Pool;
  readonly seed: number;
  readonly requests: number;
  readonly onRequest?: (count: number) => void;
}): Promise<FuzzReport> {
  const app = createApp(fuzzDeps(options.sql));
  const tokens = await makeTokens();
  const read = await stateReader(options.pool);
  const statuses = new Map<number, number>();
  let state = await read();
  let count = 0;

  const checking = fc.assert(
    fc.property(fuzzRequest, async (request) => {
      const answer = await answerTo(app, request, tokens);
      count += 1;
      options.onRequest?.(count);
      statuses.set(answer.status, (statuses.get(answer.status) ?? 0) + 1);
      if (answer.status >= 500) throw new Error(`${answer.status}: ${answer.text.slice(0, 500)}`);
      const after = await read();
      const wrote = after !== state;
      const before = state;
      state = after;
      if (answer.status < 400) return;
      if (wrote) {
        throw new Error(`${answer.status}, and yet it wrote: ${before} -> ${after}`);
      }
      if (request.method !== 'HEAD' && !answer.text.includes('"code":"')) {
        throw new Error(`${answer.status} without a problem document`);
      }
    }),
    { seed: options.seed, numRuns: options.requests, endOnFailure: false },
  );
  const fault = await checking.then(
    () => undefined,
    (error: Error) => `${String(error.cause)}\n${error.message}`,
  );
  return { statuses, fault };
}

async function answerTo(
  app: App,
  request: FuzzRequest,
  tokens: Readonly<Record<FuzzRequest['token'], string | undefined>>,
): Promise<{ readonly status: number; readonly text: string }> {
  const headers = new Headers({ 'content-type': 'application/json' });
  for (const [name, value] of request.headers) headers.set(name, value);
  const token = tokens[request.token];
  if (token !== undefined) headers.set('authorization', `Bearer ${token}`);
  const takesBody = request.method !== 'GET' && request.method !== 'HEAD';
  const answer = await waitAtMost(webTimer, HANG_MS, async () => {
    const response = await app.fetch(
      new Request(`https://fuzz.test${request.path}`, {
        method: request.method,
        headers,
        ...(takesBody && request.body !== null ? { body: request.body } : {}),
      }),
    );
    return { status: response.status, text: await response.text() };
  });
  if (answer.kind === 'value') return answer.value;
  throw new Error(answer.kind === 'error' ? `it threw: ${String(answer.error)}` : 'it hung');
}

/** Pauses of a waiting request take no real time, so 20 seconds pass at once. Time limits are real. */
function fuzzDeps(sql: Sql): HttpDeps {
  let passedMs = 0;
  const clock = { now: () => webClock.now() + passedMs };
  const schema = { verified: false };
  const feed = createSingleBatchFeed({ sql, schema });
  return {
    config: parseConfig({
      DATABASE_URL: 'postgres://not:used@127.0.0.1:1/fuzz',
      LEASEHOLD_AUTH_SECRET: SECRET,
    }),
    sql,
    clock,
    timer: timerOf({
      sleep: async (milliseconds, signal) => {
        if (milliseconds > MAX_POLL_MS) return await webTimer.sleep(milliseconds, signal);
        passedMs += milliseconds;
      },
    }),
    random: { next: seededRandom(1) },
    ids: webIds,
    log: new RecordingLog(),
    handlers: createRegistry([]),
    schema,
    metrics: createIsolateMetrics({ sql, clock, schema }),
    waits: new Waits(),
    outbound: webOutbound,
    use: [],
    ...createDispatchState(),
    feed,
    platform: {
      workerName: 'fuzz',
      deadline: () => clock.now() + 30_000,
      waitUntil: () => undefined,
      launch: async () => undefined,
      role: 'function',
      wakeTimer: { kind: 'exact' },
      wakeAt: async () => undefined,
      feed,
    },
  };
}

/** These tokens are valid for ten years, because the skipped pauses add up. */
async function makeTokens(): Promise<Readonly<Record<FuzzRequest['token'], string | undefined>>> {
  const sign = async (claims: Readonly<Record<string, unknown>>): Promise<string> =>
    await new SignJWT({ aud: 'leasehold', ...claims })
      .setProtectedHeader({ alg: 'HS256' })
      .setSubject('fuzz')
      .setExpirationTime(Math.floor(webClock.now() / 1000) + 3650 * DAY_SECONDS)
      .sign(new TextEncoder().encode(SECRET));
  const scope = SCOPES.join(' ');
  return {
    all: await sign({ scope, queues: 'all' }),
    limited: await sign({ scope, queues: ['other'] }),
    'one scope': await sign({ scope: 'read' }),
    junk: 'eyJhbGciOiJIUzI1NiJ9.e30.AAAA',
    none: undefined,
  };
}

/**
 * Reads the number of rows and the newest row version of each table. So an update shows too. It leaves out
 * `idempotency_keys`, where the answer to a refused request is stored on purpose.
 */
async function stateReader(pool: pg.Pool): Promise<() => Promise<string>> {
  const { rows } = await pool.query<{ name: string }>(
    `select c.relname as name from pg_class c
     where c.relnamespace = 'leasehold'::regnamespace and c.relkind = 'r'
       and c.relname <> 'idempotency_keys'
     order by 1`,
  );
  const parts = rows.map(
    ({ name }) =>
      `select '${name}' as name, count(*) as rows, coalesce(max(xmin::text::bigint), 0) as version from leasehold.${name}`,
  );
  const text = `select string_agg(format('%s %s %s', name, rows, version), ', ') as state from (${parts.join(' union all ')}) t`;
  return async () => {
    const found = await pool.query<{ state: string }>(text);
    return found.rows[0]?.state ?? '';
  };
}
