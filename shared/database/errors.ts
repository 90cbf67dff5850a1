/**
 * From the error of a driver to the error that callers see. `DatabaseFailure` keeps what is safe to log. `classifyError` says
 * whether the statement may have committed, and whether a retry may help. `toLeaseholdError` adds the code and the remedy.
 */
import { LeaseholdError } from '../lib/errors.ts';
import { percentDecode } from '../lib/http.ts';

const WRONG_LOGIN =
  'The database rejected the user name or the password. Correct them in DATABASE_URL.';
const WRONG_DATABASE = 'The server has no database with this name. Correct it in DATABASE_URL.';

/**
 * Connections that fail before a statement is sent, and will fail again. Drivers report them without a SQLSTATE, and PgBouncer
 * with that of a broken connection. So only their text tells them from an outage.
 */
const SETUP_FAULTS: readonly (readonly [text: RegExp, remedy: string])[] = [
  [/authentication failed|password must be|no such user/, WRONG_LOGIN],
  [/no such database/, WRONG_DATABASE],
  [
    /^ENOENT.* open /,
    'A file referenced in DATABASE_URL is missing. Correct sslrootcert, sslcert or sslkey.',
  ],
  [
    /certificate/,
    "The database's certificate is expired, for another host, or from a private CA. For a private CA, add sslrootcert=<its file> to DATABASE_URL.",
  ],
  [
    /not support SSL/,
    'The database does not support TLS. Enable it, or remove sslmode from DATABASE_URL.',
  ],
];

interface FailureDetails extends FailureContext {
  /** Removes secrets from a text. */
  readonly redact: (text: string) => string;
}

/**
 * A failed database call that is safe to log. It has its own stack, the driver's message without secrets, and only those
 * fields that are safe. It does not keep the driver's error, which may contain the connection string, nor `detail`, `hint`
 * and `where`, which may contain values of a row.
 */
export class DatabaseFailure extends Error {
  override readonly name = 'DatabaseFailure';
  readonly kind: FailureKind;
  /** Set if the connection failed because of its set-up, so that a retry would not help. */
  readonly remedy: string | undefined;
  readonly sqlState: string | undefined;
  /** Why the server was not reached, such as `ENOTFOUND` for a wrong host, or `ECONNREFUSED` for a wrong port. */
  readonly systemCode: string | undefined;
  /** The host, or the IP address and port, that goes with `systemCode`. */
  readonly address: string | undefined;
  readonly httpStatus: number | undefined;
  readonly constraint: string | undefined;
  readonly table: string | undefined;
  readonly routine: string | undefined;

  constructor(thrown: unknown, details: FailureDetails) {
    super(details.redact(getMessage(thrown)));
    const { kind, sqlState } = classifyError(thrown, details);
    const mayBeSetup = details.httpStatus === undefined && (sqlState ?? '08P01') === '08P01';
    this.remedy = SETUP_FAULTS.find(([text]) => mayBeSetup && text.test(this.message))?.[1];
    this.kind = this.remedy === undefined ? kind : 'definite';
    this.sqlState = sqlState;
    [, this.systemCode, this.address] =
      /(?:connect|getaddrinfo) (E[A-Z_]+) ?([\w.:-]+)?/.exec(this.message) ?? [];
    this.httpStatus = details.httpStatus;
    this.constraint = getTextField(thrown, 'constraint');
    this.table = getTextField(thrown, 'table');
    this.routine = getTextField(thrown, 'routine');
  }
}

function getMessage(thrown: unknown): string {
  if (!(thrown instanceof Error)) return 'the driver threw something that is not an error';
  // Node tries each address of a host, and joins the errors without a message of their own.
  if (thrown instanceof AggregateError && thrown.message === '')
    return getMessage(thrown.errors[0]);
  // `fetch` itself only says "fetch failed". The reason is in the cause.
  const source: unknown = Reflect.get(thrown, 'sourceError');
  const inner = source ?? thrown;
  const cause = inner instanceof Error && inner.cause instanceof Error ? inner.cause.message : '';
  return cause === '' ? thrown.message : `${thrown.message} (${cause})`;
}

function getTextField(thrown: unknown, name: string): string | undefined {
  if (typeof thrown !== 'object' || thrown === null) return undefined;
  const value: unknown = Reflect.get(thrown, name);
  return typeof value === 'string' && value !== '' ? value : undefined;
}

/**
 * - `definite`: the statement failed and changed nothing. It would fail again.
 * - `retryable`: the statement failed and changed nothing. It may succeed a moment later.
 * - `unknown`: the statement may have been committed. Only a repeat can tell.
 * - `response_too_large`: the statement was executed, but the endpoint does not send such a large response. A repeat would
 *   end the same way.
 */
type FailureKind = 'definite' | 'retryable' | 'unknown' | 'response_too_large';

export interface FailureClass {
  readonly kind: FailureKind;
  /** Set only if the error comes from Postgres itself. */
  readonly sqlState: string | undefined;
}

interface FailureContext {
  /** Status of the HTTP response, if there was one. */
  readonly httpStatus?: number | undefined;
  /** Whether we stopped waiting ourselves. A cancelled statement may then have finished after all. */
  readonly abortedByUs?: boolean;
}

/**
 * Classifies an error of a database driver, over HTTP or TCP.
 *
 * Only a SQLSTATE proves that nothing was committed, and not every SQLSTATE does. Over HTTP, these leave the outcome open:
 * - status 400 without a SQLSTATE: the proxy may have lost its connection during the commit;
 * - status 500: any fault between the proxy and the database;
 * - a response that is cut off, is not JSON or never arrives.
 *
 * The endpoint responds with 507 if the rows are too large. By then a single statement has already committed.
 */
export function classifyError(error: unknown, context: FailureContext = {}): FailureClass {
  const sqlState = getSqlState(error);
  if (sqlState !== undefined) return { kind: classifySqlState(sqlState, context), sqlState };
  const { httpStatus } = context;
  if (httpStatus === RESPONSE_TOO_LARGE) return { kind: 'response_too_large', sqlState };
  const kind = httpStatus !== undefined && isRejection(httpStatus) ? 'definite' : 'unknown';
  return { kind, sqlState };
}

/** The endpoint's status for a response over its size limit: 10 MiB, in some deployments 64 MiB. */
const RESPONSE_TOO_LARGE = 507;

/** Serialization failure, deadlock, lock not available, or a migration has changed a type under the call: rolled back, so a retry may succeed. */
const CONTENTION: readonly string[] = ['40001', '40P01', '55P03', '42804'];
/** The write reached a read-only standby: nothing changed, and it will work after the failover. */
export const READ_ONLY = '25006';
/** Neon also reports the size limit of a plan this way. */
export const DISK_FULL = '53100';
/** Too many connections, out of memory or disk full: not executed, and usually temporary. */
const INSUFFICIENT_RESOURCES = '53';
const QUERY_CANCELED = '57014';

/** Whether another transaction blocked this one. A short pause is then enough. */
export function isContention(sqlState: string | undefined): boolean {
  return sqlState !== undefined && CONTENTION.includes(sqlState);
}

/** Whether a query has failed because the database, or a pooler or proxy before it, did not accept the user or the password. */
export function isLoginRejected(error: unknown): boolean {
  const failure = error instanceof Error ? error.cause : undefined;
  if (!(failure instanceof DatabaseFailure)) return false;
  return failure.remedy === WRONG_LOGIN || failure.sqlState?.startsWith('28') === true;
}

function classifySqlState(sqlState: string, context: FailureContext): FailureKind {
  if (isContention(sqlState)) return 'retryable';
  if (sqlState === READ_ONLY || sqlState.startsWith(INSUFFICIENT_RESOURCES)) return 'retryable';
  // Connection lost; shutdown, crash, "cannot connect now"; statement completion unknown; a fault of Hyperdrive itself.
  if (/^(?:08|57P0|40003$|58000$)/.test(sqlState)) return 'unknown';
  if (sqlState === QUERY_CANCELED && context.abortedByUs === true) return 'unknown';
  return 'definite';
}

/** Whether the request was rejected before it reached a database. 400 doesn't prove that; 408, 425 and 429 ask for a retry. */
function isRejection(status: number): boolean {
  return status >= 300 && status < 500 && ![400, 408, 425, 429].includes(status);
}

/**
 * A real SQLSTATE comes with a severity. Without this check, the system error EPIPE would look like a SQLSTATE, and so
 * would the code that the proxy invents for a query that it cancelled itself.
 */
function getSqlState(error: unknown): string | undefined {
  const code = getTextField(error, 'code') ?? '';
  return getTextField(error, 'severity') && /^[0-9A-Z]{5}$/.test(code) ? code : undefined;
}

// The SQLSTATEs of our own routines. The message of the first three is `field: problem`.
const INVALID_ARGUMENT = 'LH001';
const JOB_ID_CONFLICT = 'LH002';
const QUEUE_NOT_FOUND = 'LH007';
const OTHER_ENVIRONMENT = 'LH0E1';
/** A setting of the session is wrong. The message has the remedy. */
export const WRONG_SETTING = 'LH0S1';

/** A schema, function or table is missing: the migrations did not run, or belong to another version. */
const SCHEMA_MISSING: readonly string[] = ['3F000', '42883', '42P01'];

const NO_GRANT =
  "The database user lacks a privilege. As the owner, run: select leasehold.grant_role('service', '<user>').";

const REMEDIES: ReadonlyMap<string, string> = new Map([
  [
    '28000',
    'The database rejected the user. Check the user and sslmode in DATABASE_URL, and pg_hba.conf.',
  ],
  ['28P01', WRONG_LOGIN],
  ['3D000', WRONG_DATABASE],
  ['42501', NO_GRANT],
  [
    READ_ONLY,
    'The database is read-only. If this persists, point DATABASE_URL at the primary, and turn off default_transaction_read_only.',
  ],
  [DISK_FULL, "The database's disk is full. Add storage, or free up space."],
  ['57014', 'The database cancelled the statement, because of a timeout or on request.'],
]);

/**
 * Turns a definite failure into the error that callers see. The message is our own text or comes from our own SQL
 * functions. The message of Postgres may quote values, so it is kept only in `cause`.
 */
export function toLeaseholdError(failure: DatabaseFailure): LeaseholdError {
  const { sqlState } = failure;
  const details = { cause: failure, sqlState };
  if (sqlState === INVALID_ARGUMENT || sqlState === JOB_ID_CONFLICT) {
    const [, path = '$', message = failure.message] =
      /^([\w.[\]]+): (.+)$/s.exec(failure.message) ?? [];
    const code = sqlState === INVALID_ARGUMENT ? 'invalid_request' : 'job_id_conflict';
    return new LeaseholdError(code, failure.message, { ...details, problems: [{ path, message }] });
  }
  if (sqlState === OTHER_ENVIRONMENT)
    return new LeaseholdError('environment_mismatch', failure.message, details);
  if (sqlState === WRONG_SETTING) {
    const problems = [{ path: 'DATABASE_URL', message: failure.message }];
    return new LeaseholdError('config_invalid', failure.message, { ...details, problems });
  }
  if (sqlState === QUEUE_NOT_FOUND)
    return new LeaseholdError('not_found', failure.message, details);
  if (sqlState !== undefined && SCHEMA_MISSING.includes(sqlState)) {
    const message =
      'This database has no Leasehold tables, or old ones. Run: npx leasehold migrate';
    return new LeaseholdError('schema_mismatch', message, details);
  }
  if (failure.kind === 'response_too_large') {
    const message = "The database's response is too large for its endpoint.";
    return new LeaseholdError('response_too_large', message, details);
  }
  return new LeaseholdError('database_error', describeRejection(failure), details);
}

/** Returns the cause and the remedy of a failure that a person has to mend. Undefined: it is none of the known ones. */
export function getRemedy({ remedy, sqlState = '' }: Partial<DatabaseFailure>): string | undefined {
  return remedy ?? REMEDIES.get(sqlState);
}

function describeRejection(failure: DatabaseFailure): string {
  const { sqlState, httpStatus, remedy } = failure;
  if (sqlState !== undefined) {
    const known = getRemedy(failure) ?? 'The database rejected the statement.';
    return known.replace('.', ` (SQLSTATE ${sqlState}).`);
  }
  if (remedy !== undefined) return remedy;
  if (httpStatus === 402)
    return "The database's provider rejected the request (HTTP status 402). Check your plan's quotas in the provider's console.";
  if (httpStatus === 413)
    return 'The statement and its values are too large for the database endpoint. Neon over HTTP accepts at most 10 MiB: split the call.';
  return `The database endpoint rejected the request (HTTP status ${httpStatus ?? 'unknown'}).`;
}

export function databaseMissing(): LeaseholdError {
  return new LeaseholdError(
    'config_invalid',
    'DATABASE_URL is not set. Set it, or pass `database` to leasehold(). `npx leasehold dev -- <your command>` sets it on this machine.',
    { problems: [{ path: 'DATABASE_URL', message: 'is required' }] },
  );
}

/** The error for a `DATABASE_URL` that leads to no Postgres. It does not contain the URL, which may have a password. */
export function noPostgres(): LeaseholdError {
  const message = 'must be a valid postgres:// URL. Special characters in it must be %-encoded';
  return new LeaseholdError('config_invalid', `DATABASE_URL ${message}.`, {
    problems: [{ path: 'DATABASE_URL', message }],
  });
}

const REDACTED = '[redacted]';
const MAX_TEXT_CHARS = 500;

/**
 * Creates a function that removes a connection string and its password from a text, encoded or not, and cuts the text to
 * 500 characters. Use it for texts from outside: errors of the driver and of `fetch`, and error pages of proxies.
 */
export function createRedactor(connectionString: string): (text: string) => string {
  const raw = /^[^:]+:\/\/[^:@/]*:([^/]*)@/.exec(connectionString)?.[1] ?? '';
  const normalised = URL.parse(connectionString)?.password ?? '';
  const secrets = [connectionString, raw, normalised, percentDecode(normalised) ?? '']
    .flatMap((secret) => [secret, encodeURIComponent(secret), JSON.stringify(secret).slice(1, -1)])
    .filter((secret) => secret !== '')
    .toSorted((left, right) => right.length - left.length)
    // A few letters are part of many words, so they count only as a whole word.
    .map((secret) =>
      /^\w{1,3}$/.test(secret) ? `\\b${secret}\\b` : secret.replaceAll(/\W/g, '\\$&'),
    );
  // One pass, so that no replacement is replaced again.
  const pattern = new RegExp(secrets.join('|') || '(?!)', 'g');
  // Remove other connection strings too, for example in a proxy's error page.
  return (text) =>
    text
      .replaceAll(pattern, REDACTED)
      .replaceAll(/postgres(?:ql)?:\/\/\S*/gi, REDACTED)
      .slice(0, MAX_TEXT_CHARS);
}

/** Replaces the error codes of the SQL function with the ones for events: `event_id_conflict` and `version_conflict`. */
export function toEventError(error: unknown): unknown {
  if (!(error instanceof LeaseholdError)) return error;
  const { message, problems } = error;
  if (error.code === 'job_id_conflict') {
    return new LeaseholdError('event_id_conflict', message, { cause: error, problems });
  }
  const expected = /^version: the next version of .+ is (\d{1,16}), not \d+$/s.exec(message)?.[1];
  if (error.code !== 'invalid_request' || expected === undefined) return error;
  const facts = { expected_version: Number(expected) };
  return new LeaseholdError('version_conflict', message, { cause: error, problems, facts });
}

/** A missing variable must not send the jobs of one database to the one in `DATABASE_URL`. */
export function noDatabaseChosen(): LeaseholdError {
  const message = 'did not return a postgres:// URL. Set the variable that it reads';
  return new LeaseholdError('config_invalid', `The option "database" ${message}.`, {
    problems: [{ path: 'database', message }],
  });
}

/** Returns a connection string without its password and settings. The user stays, because some poolers choose the database by it. */
export function toDatabaseAddress(connectionString: string): string | undefined {
  const url = URL.parse(connectionString);
  return url ? `${url.username}@${url.hostname}:${url.port || 5432}${url.pathname}` : undefined;
}
