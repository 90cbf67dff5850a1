/**
 * Implements the `Sql` port with Neon's HTTP driver. This file works around some properties of the driver:
 * - Its promise runs the query again on every `then`. So we await it once, here, and never return it.
 * - Headers in `fetchOptions` replace the driver's own headers. So we pass none.
 * - If the response breaks off, the driver throws a raw error instead of its own. So we classify every error alike.
 * - It sends the connection string to `api.<rest of its host>`, whoever owns that name. So we reject hosts outside of Neon.
 * - It has no time-out and no retries. `createSql` adds both.
 * - Its settings belong to the whole process, and the app may use the same copy. So we set none, except on this machine.
 */
import { neon, neonConfig, types } from '@neondatabase/serverless';

import { LeaseholdError } from '../lib/errors.ts';
import { isLoopback, percentDecode } from '../lib/http.ts';
import type { Logger, Sql } from '../lib/ports.ts';
import { webClock, webRandom, webTimer } from '../lib/web-ports.ts';
import { createSql, createTypeParsers } from './driver.ts';
import type { SqlPorts } from './driver.ts';
import { createRedactor, DatabaseFailure, databaseMissing, toDatabaseAddress } from './errors.ts';

interface NeonSqlOptions extends SqlPorts {
  /** A secret. For a host on this machine, the endpoint is `http://host:port/sql`. */
  readonly connectionString: string;
}

/**
 * Returns the database behind `DATABASE_URL`, over Neon's HTTP protocol. It keeps no connection.
 *
 * @throws {LeaseholdError} `config_invalid` when the variable is missing or wrong
 */
export function openNeon(connectionString: unknown, log: Logger): Sql {
  if (typeof connectionString !== 'string' || connectionString === '') throw databaseMissing();
  const ports = { clock: webClock, timer: webTimer, random: webRandom, log };
  const address = toDatabaseAddress(connectionString);
  return { ...createNeonSql({ connectionString, ...ports }), address };
}

/**
 * Connects to Neon over HTTP, so that many functions can run without using up connections. For any other database it returns the URL,
 * and Leasehold connects over TCP.
 *
 * @example leasehold({ jobs, database: neonOverHttp });
 */
export function neonOverHttp(
  { DATABASE_URL: url }: Readonly<Record<string, string | undefined>>,
  log: Logger,
): Sql | string {
  if (!url) throw databaseMissing();
  return isNeon(URL.parse(url)?.hostname ?? '') ? openNeon(url, log) : url;
}

function isNeon(host: string): boolean {
  return host.endsWith('.neon.tech');
}

/**
 * Creates the `Sql` port for a Neon database or for the local endpoint. It holds no connection, so you can reuse it for
 * many requests.
 *
 * @throws {LeaseholdError} `config_invalid` for a bad connection string, or one of another provider; the error does not contain the string
 */
export function createNeonSql({ connectionString, ...ports }: NeonSqlOptions): Sql {
  const { host, port } = parseConnectionString(connectionString);
  const isLocal = isLoopback(host);
  if (isLocal && !port)
    throw invalid(['points to a local host, but is missing the port of its SQL endpoint']);
  if (isLocal) useLocalEndpoint();
  else if (!isNeon(host) && !hasOwnEndpoint(host, port)) throw invalid([NOT_NEON]);
  const driver = neon(connectionString);
  const redact = createRedactor(connectionString);
  return createSql(async (text, values, stop) => {
    if (isLocal) useLocalEndpoint();
    const fetchOptions = {
      signal: stop,
      // Following a redirect would send the password to another host.
      redirect: 'manual',
      // Next.js can cache what `fetch` returns, even for a POST. Other platforms ignore this option.
      next: { revalidate: 0 },
    };
    try {
      return await driver.query(text, [...values], { fetchOptions, types: ROW_TYPES });
    } catch (thrown) {
      const { httpStatus, error } = parseHttpError(thrown);
      throw new DatabaseFailure(error, { httpStatus, abortedByUs: stop.aborted, redact });
    }
  }, ports);
}

const ROW_TYPES = createTypeParsers(types);

const NOT_NEON =
  "is not a Neon database. A Worker reaches any other Postgres through Hyperdrive: bind one, and pass database: (env) => hyperdrive(<the binding>) to leasehold(), with hyperdrive from 'leasehold/hyperdrive'";

/** Whether the app has told the driver where this host's statements go, as for a proxy that speaks Neon's protocol. */
function hasOwnEndpoint(host: string, port: string): boolean {
  const rule = neonConfig.fetchEndpoint;
  const guessed = `https://${host.replace(/^[^.]+\./, 'api.')}/sql`;
  return typeof rule === 'string' || rule(host, port) !== guessed;
}

/**
 * The driver shows the status only inside its message, and not at all for status 400, which says nothing about the outcome. The
 * body follows as JSON, which the log would redact as a whole. So we keep only its `message`, which is the provider's reason.
 */
function parseHttpError(thrown: unknown): {
  readonly httpStatus?: number;
  readonly error: unknown;
} {
  const text = thrown instanceof Error ? thrown.message : '';
  const [head, status] = /^Server error \(HTTP status (\d{3})\):? ?/.exec(text) ?? [];
  if (head === undefined) return { error: thrown };
  const httpStatus = Number(status);
  try {
    const { message } = JSON.parse(text.slice(head.length)) as { readonly message?: unknown };
    return { httpStatus, error: typeof message === 'string' ? new Error(head + message) : thrown };
  } catch {
    return { httpStatus, error: thrown }; // plain text, or the error page of a proxy
  }
}

/** An app can contain several copies of this file, for example one per bundle. They must recognise each other's rule. */
const OURS = Symbol.for('leasehold.v1.local-endpoint');

/**
 * Makes Neon's driver send the statements for databases on this machine to `http://host:port/sql`, also those of the app. The
 * driver has one setting for the whole process, so all other hosts keep the rule that the app has set. Call this again before
 * each statement, because the app may have changed the setting since.
 */
export function useLocalEndpoint(): void {
  const others = neonConfig.fetchEndpoint;
  if (typeof others === 'function' && OURS in others) return;
  const getEndpoint: typeof others = (host, port, options) => {
    if (isLoopback(host)) return `http://${host}:${port}/sql`;
    return typeof others === 'function' ? others(host, port, options) : others;
  };
  neonConfig.fetchEndpoint = Object.assign(getEndpoint, { [OURS]: true });
}

/**
 * Checks a `postgres://` connection string and returns the parts that are safe to show. `host` and `port` are as in `URL`.
 *
 * The driver finds a bad string only at the first query. Its error message then contains the whole string with the
 * password, and errors of the URL parser contain it too. So this function checks the string first, and its error has
 * neither the string nor a cause.
 *
 * @throws {LeaseholdError} `config_invalid` with all problems at once
 * @example parseConnectionString('postgres://app:secret@ep-x.eu.aws.neon.tech/jobs').database // 'jobs'
 */
export function parseConnectionString(text: string) {
  const scheme = /^postgres(?:ql)?:(?=\/\/)/.exec(text)?.[0];
  if (scheme === undefined) throw invalid(['does not start with postgres:// or postgresql://']);
  // Parse it as an http URL, as the driver does, so that the usual rules of percent-encoding apply.
  const url = URL.parse(`http:${text.slice(scheme.length)}`);
  if (url === null) throw invalid(['is not a valid URL; special characters must be %-encoded']);
  const user = percentDecode(url.username);
  const password = percentDecode(url.password);
  const database = percentDecode(url.pathname.slice(1));
  const faults = [
    ...checkPart('user', user),
    ...checkPart('password', password),
    ...checkPart('database', database),
    ...(database?.includes('/') ? ['has more than a database name after the host'] : []),
    ...(/\s/.test(text) ? ['contains white space'] : []),
  ];
  if (faults.length > 0) throw invalid(faults);
  return { user: user ?? '', host: url.hostname, port: url.port, database: database ?? '' };
}

function checkPart(part: string, value: string | undefined): string[] {
  if (value === undefined) return [`has invalid %-encoding in its ${part}`];
  return value === '' ? [`has no ${part}`] : [];
}

function invalid(faults: readonly string[]): LeaseholdError {
  const problems = faults.map((message) => ({ path: 'DATABASE_URL', message }));
  return new LeaseholdError('config_invalid', `DATABASE_URL ${faults.join('; ')}.`, { problems });
}
