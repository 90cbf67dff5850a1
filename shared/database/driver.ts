/**
 * What all drivers share, so that they behave alike: `createSql` adds retries, time-outs and the log of outages to a function that
 * sends one statement. `createClientSql` is that function for drivers with connections. `createTypeParsers` fixes the types of rows.
 */
import { waitAtMost } from '../lib/async.ts';
import { errorFields, LeaseholdError } from '../lib/errors.ts';
import type { Clock, Logger, Random, Sql, SqlValue, WaitPorts } from '../lib/ports.ts';
import { LEFT_OPEN, MAX_DISCARDS } from './call-sql.ts';
import {
  DatabaseFailure,
  DISK_FULL,
  getRemedy,
  isContention,
  READ_ONLY,
  toLeaseholdError,
} from './errors.ts';
import { RETRY_AFTER_SECONDS } from './pool.ts';

/** What every driver needs to wait between its attempts, and to log an outage. */
export interface SqlPorts extends WaitPorts {
  readonly random: Random;
  /** Host and port as the app has given them. Default: what the driver's error says. */
  readonly address?: string | undefined;
}

/**
 * Sends one statement once, and returns its rows. It stops when `stop` aborts, and throws a `DatabaseFailure` for a failed
 * database or connection.
 */
type SendStatement = (
  text: string,
  values: readonly SqlValue[],
  stop: AbortSignal,
  isUnderLease: boolean,
) => Promise<readonly unknown[]>;

/** Attempts per call, including the first. */
export const MAX_TRIES = 5;
/** The first attempt may have to wake a sleeping database, and the proxy waits up to this long for it. */
export const FIRST_TRY_TIMEOUT_MS = 20_000;
export const LATER_TRY_TIMEOUT_MS = 10_000;
/** No attempt starts later than this after the call. */
export const RETRY_BUDGET_MS = 30_000;

/**
 * Creates the `Sql` port from the part that differs between drivers. It retries after lock conflicts and unknown outcomes, with
 * exponential backoff and full jitter, so each statement must be idempotent.
 *
 * A query throws the error of `toLeaseholdError` at once for a definite failure, and `database_unavailable` after its last
 * attempt. If the caller's signal aborts, it throws the signal's reason, and the outcome is unknown.
 */
export function createSql(send: SendStatement, ports: SqlPorts): Sql {
  const { clock, timer, random, log } = ports;
  const outages = createOutageLog(log, clock);
  return {
    query: async (text, values, { signal, breaker, isUnderLease = false } = {}) => {
      checkBindable(values);
      const attempt = (stop: AbortSignal) => send(text, values, stop, isUnderLease);
      const extraMs = getExtraMs(values);
      const lastStart = clock.now() + RETRY_BUDGET_MS + extraMs;
      for (let tries = 1; ; tries += 1) {
        if (breaker) await breaker.admit(signal);
        signal?.throwIfAborted();
        const timeoutMs = (tries === 1 ? FIRST_TRY_TIMEOUT_MS : LATER_TRY_TIMEOUT_MS) + extraMs;
        // This returns in time even if the driver ignores its signal.
        const waited = await waitAtMost(timer, timeoutMs, attempt, signal);
        if (waited.kind === 'value') {
          breaker?.record(true);
          outages.succeeded(text);
          return waited.value as never[];
        }

        signal?.throwIfAborted();
        const failure = waited.kind === 'error' ? waited.error : timedOut(timeoutMs);
        if (!(failure instanceof DatabaseFailure)) throw failure;
        const isFinal = failure.kind === 'definite' || failure.kind === 'response_too_large';
        breaker?.record(isFinal || isContention(failure.sqlState));
        if (isFinal) {
          outages.succeeded(); // The database responded, so it is available.
          throw toLeaseholdError(failure);
        }
        if (failure.message.includes('Too many subrequests')) throw outOfSubrequests(failure);

        const pauseMs = getBackoffMs(failure, tries, random);
        if (tries >= MAX_TRIES || clock.now() + pauseMs > lastStart) {
          outages.gaveUp(failure, tries, text);
          throw unavailable(failure, ports.address);
        }
        await timer.sleep(pauseMs, signal);
      }
    },
  };
}

/**
 * Rejects parameters that each driver would encode differently: dates, arrays, bytes, objects, `undefined` and bigints.
 * Strings, numbers, booleans and null look the same in every driver.
 *
 * Send JSON as `JSON.stringify(value)` with `$1::jsonb`, a time as ISO text with `$1::timestamptz`, and a 64-bit number
 * as text. The types require this too; this check catches values from `JSON.parse` and from casts.
 *
 * @throws {TypeError} with the number of the parameter, never with its value
 */
function checkBindable(values: readonly SqlValue[]): void {
  values.forEach((value: unknown, index) => {
    if (value === null || ['string', 'number', 'boolean'].includes(typeof value)) return;
    const found = Array.isArray(value) ? 'an array' : `of type ${typeof value}`;
    throw new TypeError(
      `Parameter $${index + 1} is ${found}; it must be a string, a number, a boolean or null.`,
    );
  });
}

/** A mebibyte holds up to 10,000 jobs, and those with keys are added one by one. */
const EXTRA_MS_PER_MIB = 10_000;

/** What a large statement gets on top of each time-out, and of the retry budget. */
function getExtraMs(values: readonly SqlValue[]): number {
  let length = 0;
  for (const value of values) if (typeof value === 'string') length += value.length;
  return Math.floor(length / 1024 / 1024) * EXTRA_MS_PER_MIB;
}

function timedOut(timeoutMs: number): DatabaseFailure {
  const reason = new DOMException(`No response within ${timeoutMs} ms`, 'TimeoutError');
  return new DatabaseFailure(reason, { abortedByUs: true, redact: (text) => text });
}

/** The pauses are random. The first is up to `baseMs`; the maximum doubles each time, up to `capMs`. */
const CONTENTION_PAUSE = { baseMs: 25, capMs: 1_000 };
const OUTAGE_PAUSE = { baseMs: 200, capMs: 5_000 };

function getBackoffMs(failure: DatabaseFailure, tries: number, random: Random): number {
  const { baseMs, capMs } = isContention(failure.sqlState) ? CONTENTION_PAUSE : OUTAGE_PAUSE;
  return Math.floor(random.next() * Math.min(capMs, baseMs * 2 ** (tries - 1)));
}

function unavailable(failure: DatabaseFailure, address = failure.address): LeaseholdError {
  // With a SQLSTATE, a Postgres has responded, so the address is right.
  const advice = address && !failure.sqlState ? ` Check that it is running at ${address}.` : '';
  return new LeaseholdError(
    'database_unavailable',
    ([READ_ONLY, DISK_FULL].includes(failure.sqlState ?? '') && getRemedy(failure)) ||
      `The database is not available or did not respond in time${failure.systemCode ? ` (${failure.systemCode})` : ''}.${advice || ' Try again.'}`,
    { cause: failure, retryAfterSeconds: RETRY_AFTER_SECONDS, sqlState: failure.sqlState },
  );
}

/** No retry helps within this invocation of a Worker. An earlier attempt may have committed, so the code is that of an outage. */
function outOfSubrequests(cause: DatabaseFailure): LeaseholdError {
  return new LeaseholdError(
    'database_unavailable',
    "This invocation has used all of its subrequests (50 on Cloudflare's free plan). Enqueue multiple jobs in one call, split a job's requests into steps, or use the paid plan.",
    { cause, retryAfterSeconds: RETRY_AFTER_SECONDS },
  );
}

/** During an outage, write at most one line per interval, however many calls fail. */
const LOG_INTERVAL_MS = 10_000;
/** A database that is read-only or full still answers reads. So once a write has failed, only a successful enqueue or completion ends the outage. */
const WRITE = /\.(?:enqueue|complete)\w*\(/;

/**
 * Logs an outage of the database in a few lines: one at the start, one every ten seconds with the number of failed calls,
 * and one at the end. Its state lives in memory, and losing it does no harm.
 */
function createOutageLog(log: Logger, clock: Clock) {
  let began: number | undefined;
  let lastLine = Number.NEGATIVE_INFINITY;
  let unlogged = 0;
  let logged = false;
  let needsWrite = false;
  return {
    gaveUp: (failure: DatabaseFailure, tries: number, text: string): void => {
      needsWrite ||= WRITE.test(text) || [READ_ONLY, DISK_FULL].includes(failure.sqlState ?? '');
      const now = clock.now();
      began ??= now;
      unlogged += 1;
      if (now - lastLine < LOG_INTERVAL_MS) return;
      log.warn('database_unavailable', {
        sql_state: failure.sqlState,
        http_status: failure.httpStatus,
        system_code: failure.systemCode,
        address: failure.address,
        cause: errorFields(failure)['error'],
        tries,
        failed_calls: unlogged,
        outage_ms: now - began,
      });
      lastLine = now;
      unlogged = 0;
      logged = true;
    },
    succeeded: (text = ''): void => {
      if (began === undefined || (needsWrite && !WRITE.test(text))) return;
      if (logged) log.info('database_recovered', { outage_ms: clock.now() - began });
      began = undefined;
      logged = needsWrite = false;
    },
  };
}

/**
 * What we use of a connected client of `pg` or `@neondatabase/serverless`. An app may have another version of the package than
 * we have, so we describe the client instead of importing its class.
 */
export interface SqlClient extends TypeParsers {
  query(statement: {
    readonly name?: string;
    readonly text: string;
    readonly values: unknown[];
    readonly types: TypeParsers;
  }): Promise<{ readonly rows: readonly unknown[] }>;
  on(event: 'error', listener: () => void): unknown;
  removeListener(event: 'error', listener: () => void): unknown;
  /** Returns the client to its pool. With `true`, its connection is closed, even if a statement is still running. */
  release(close: boolean): void;
  /** Missing in `pg-native`. */
  readonly connection?: {
    on(event: 'readyForQuery', listener: (message: { readonly status: string }) => void): unknown;
  };
}

interface ClientSource {
  /** Waits for a free client for a statement. A `LeaseholdError` ends the call without a retry. */
  connect(isUnderLease: boolean, text: string): Promise<SqlClient>;
  /** Asks the server to stop the statement of this client. Takes a moment at most, and never rejects. */
  cancel(client: SqlClient): Promise<void>;
  /** Sends a statement. Default: without a name, so that poolers in transaction mode work too. */
  readonly send?: (
    client: SqlClient,
    ...statement: Parameters<SqlClient['query']>
  ) => ReturnType<SqlClient['query']>;
  /** Removes secrets from a text. */
  readonly redact: (text: string) => string;
}

/** By client: what Postgres reported after its latest statement. `I` is idle, `T` a transaction, `E` a failed one. */
const STATUSES = new WeakMap<SqlClient, { status?: string }>();

/**
 * Creates the `Sql` port over connections, with the retries, row types and errors of the HTTP driver.
 *
 * An app can release a client with `begin` still open. A statement on it seems to succeed, and is never committed. So such a
 * connection is closed, which rolls its transaction back, and the statement is sent again on another one.
 */
export function createClientSql(source: ClientSource, ports: SqlPorts): Sql {
  return createSql(async (text, values, stop, isUnderLease) => {
    for (let discards = 0; discards < MAX_DISCARDS; discards += 1) {
      const rows = await sendOnce(source, text, values, stop, isUnderLease);
      if (rows !== undefined) return rows;
      if (discards === 0) ports.log.warn('connection_in_transaction', { advice: LEFT_OPEN });
    }
    throw new LeaseholdError('database_error', LEFT_OPEN);
  }, ports);
}

/** Returns undefined if the connection was in a transaction. */
async function sendOnce(
  { connect, cancel, send, redact }: ClientSource,
  text: string,
  values: readonly SqlValue[],
  stop: AbortSignal,
  isUnderLease: boolean,
): Promise<readonly unknown[] | undefined> {
  const failure = (thrown: unknown): DatabaseFailure =>
    new DatabaseFailure(thrown, { abortedByUs: stop.aborted, redact });
  const client = await connect(isUnderLease, text).catch((thrown: unknown) => {
    throw thrown instanceof LeaseholdError ? thrown : failure(thrown);
  });
  const release = releaseOnce(client);
  if (stop.aborted) {
    release(false);
    throw failure(stop.reason);
  }
  // If the network is gone, neither the statement nor its cancellation gets a response. Closing the connection ends both.
  const onAbort = (): void => void cancel(client).then(() => release(true));
  stop.addEventListener('abort', onAbort, { once: true });
  const isInTransaction = watchTransaction(client);
  try {
    const statement = {
      text,
      values: [...values],
      types: createTypeParsers(client),
      queryMode: 'extended',
    };
    const { rows } = await (send?.(client, statement) ?? client.query(statement));
    const isForeign = await isInTransaction();
    // A late cancellation could still stop the next statement of this connection.
    release(stop.aborted || isForeign);
    return isForeign ? undefined : rows;
  } catch (thrown) {
    const failed = failure(thrown);
    const isBroken = stop.aborted || failed.kind === 'unknown';
    const isForeign = !isBroken && (await isInTransaction().catch(() => true));
    // After a failover, an old connection still leads to the server that has become read-only.
    release(isBroken || isForeign || failed.sqlState === READ_ONLY);
    if (isForeign) return undefined;
    throw failed;
  } finally {
    stop.removeEventListener('abort', onAbort);
  }
}

/**
 * Returns a function that tells, after a statement, whether it ran in a transaction. Postgres ends each response with that
 * status, so it costs no round trip. Old versions of `pg` and Neon's driver don't keep it, so we record it.
 */
function watchTransaction(client: SqlClient): () => Promise<boolean> {
  const seen = STATUSES.get(client) ?? {};
  if (!STATUSES.has(client)) {
    STATUSES.set(client, seen);
    client.connection?.on('readyForQuery', ({ status }) => (seen.status = status));
  }
  return async () => {
    if (seen.status !== undefined) return seen.status !== 'I';
    // `pg` reports an error before the status arrives, and `pg-native` has no listener. For the latter, the two times are equal
    // only in the first message of a transaction.
    const text = 'select where pg_catalog.now() <> pg_catalog.statement_timestamp()';
    const { rows } = await client.query({ text, values: [], types: client });
    return client.connection ? seen.status !== 'I' : rows.length > 0;
  };
}

/**
 * Besides the error of the statement, a broken connection causes an `error` event of its client. Without a listener, that would
 * end the process, and a pool listens only while the client is idle.
 */
function releaseOnce(client: SqlClient): (close: boolean) => void {
  const ignore = (): void => undefined;
  client.on('error', ignore);
  let isReleased = false;
  return (close) => {
    if (isReleased) return;
    isReleased = true;
    client.release(close);
    client.removeListener('error', ignore);
  };
}

/** Finds the parser of a column type. Both Postgres drivers accept this interface. */
interface TypeParsers {
  getTypeParser(oid: number, format?: 'text' | 'binary'): (text: string) => unknown;
}

type Parser = (text: string) => unknown;

/**
 * The types of our own results, by their fixed number in Postgres. The drivers have parsers too, but an app can replace those
 * for the whole process, for example to get 64-bit integers as numbers. Some also depend on the time zone of the process.
 */
export const PARSERS: ReadonlyMap<number, Parser> = new Map<number, Parser>([
  [16, (text) => text === 't'], // boolean
  [17, parseBytea],
  [20, String], // bigint
  [21, Number], // smallint
  [23, Number], // int
  [25, String], // text
  [114, parseJson],
  [700, Number], // real
  [701, Number], // double precision
  [1082, String], // date
  [1114, String], // timestamp
  [1115, String], // timestamp[]
  [1182, String], // date[]
  [1184, parseInstant], // timestamptz
  [1700, String], // numeric
  [2950, String], // uuid
  [3802, parseJson], // jsonb
]);

/**
 * Returns the parsers for a statement. Types that our own results do not have, such as arrays, use the parser of the driver.
 *
 * Pass the result with each query. The HTTP driver ignores custom types that are given to `neon()`.
 *
 * @example sql.query(text, values, { types: createTypeParsers(types) })
 */
export function createTypeParsers(driver: TypeParsers): TypeParsers {
  return {
    getTypeParser: (oid, format) => PARSERS.get(oid) ?? driver.getTypeParser(oid, format),
  };
}

function parseJson(text: string): unknown {
  return JSON.parse(text);
}

/** The jobs of one claim share most of their times. */
const RECENT_INSTANTS = new Map<string, number>();

/** Turns text such as `2026-03-08 07:30:00.123456+00` into a `Date`. Two values of Postgres are infinite numbers instead. */
function parseInstant(text: string): Date | number {
  if (text === 'infinity') return Number.POSITIVE_INFINITY;
  if (text === '-infinity') return Number.NEGATIVE_INFINITY;
  const known = RECENT_INSTANTS.get(text);
  if (known !== undefined) return new Date(known);
  // The offset of a zone can have seconds in old years, which `Date` cannot read.
  const [, time, sign, hours, minutes = 0, seconds = 0] =
    /^(.*)([+-])(\d+):?(\d+)?:?(\d+)?$/.exec(text.replace(' ', 'T')) ?? [];
  const offsetMs = (Number(hours) * 3600 + Number(minutes) * 60 + Number(seconds)) * 1000;
  const instant = Date.parse(`${time}Z`) + (sign === '-' ? offsetMs : -offsetMs);
  if (RECENT_INSTANTS.size >= 16) RECENT_INSTANTS.clear();
  RECENT_INSTANTS.set(text, instant);
  return new Date(instant);
}

/** Turns text such as `\x01ff` into bytes. */
function parseBytea(text: string): Uint8Array {
  const pairs = text.slice(2).match(/../g) ?? [];
  return Uint8Array.from(pairs, (pair) => Number.parseInt(pair, 16));
}
