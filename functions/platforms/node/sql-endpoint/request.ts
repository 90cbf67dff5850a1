/** Parses a request in Neon's HTTP protocol: headers, body and credentials. */
import type { IncomingHttpHeaders } from 'node:http';
import * as z from 'zod';

import { EndpointError } from './errors.ts';

/** The maximum size of a request body. Larger requests fail with status 413, as they do on Neon. */
const MAX_REQUEST_BYTES = 64 * 1024 * 1024;

const STATEMENT = z.object({ query: z.string(), params: z.array(z.unknown()).nullish() });
const PAYLOAD = z.union([STATEMENT, z.object({ queries: z.array(STATEMENT) })]);

export type Statement = z.output<typeof STATEMENT>;
export type Payload = z.output<typeof PAYLOAD>;

type Body = AsyncIterable<Uint8Array> | Iterable<Uint8Array>;

/** @throws {EndpointError} with the status that Neon would send */
export async function readRequest(headers: IncomingHttpHeaders, body: Body) {
  if (headers.authorization !== undefined) {
    throw new EndpointError(400, 'the local endpoint accepts passwords, not bearer tokens');
  }
  const credentials = readCredentials(headers['neon-connection-string']);
  const begin = readBegin(headers);
  if (['neon-raw-text-output', 'neon-array-mode'].some((name) => headers[name] !== 'true'))
    throw new EndpointError(400, 'the local endpoint only returns raw text in array mode');
  const payload = await readPayload(body);
  return { credentials, begin, payload };
}

const ISOLATION_LEVELS = new Map<unknown, string>([
  ['ReadUncommitted', 'read uncommitted'],
  ['ReadCommitted', 'read committed'],
  ['RepeatableRead', 'repeatable read'],
  ['Serializable', 'serializable'],
]);

/** Builds a batch's `begin` statement from the request headers. A boolean header must be exactly `true` to take effect. */
function readBegin(headers: IncomingHttpHeaders): string {
  const level = headers['neon-batch-isolation-level'];
  if (level !== undefined && !ISOLATION_LEVELS.has(level)) {
    throw new EndpointError(400, 'invalid isolation level');
  }
  const begin = [
    'begin',
    level && `isolation level ${ISOLATION_LEVELS.get(level)}`,
    headers['neon-batch-read-only'] === 'true' && 'read only',
    headers['neon-batch-deferrable'] === 'true' && 'deferrable',
  ];
  return begin.filter(Boolean).join(' ');
}

/**
 * Reads and parses the request body. Ignores the content type, because the driver doesn't send one. An oversized body is still
 * read in full, so that the client gets an error response instead of a broken connection.
 */
export async function readPayload(body: Body): Promise<Payload> {
  const chunks: Uint8Array[] = [];
  let bytes = 0;
  for await (const chunk of body) {
    bytes += chunk.length;
    if (bytes <= MAX_REQUEST_BYTES) chunks.push(chunk);
  }
  if (bytes > MAX_REQUEST_BYTES) {
    throw new EndpointError(413, `request is too large (max is ${MAX_REQUEST_BYTES} bytes)`);
  }
  try {
    return PAYLOAD.parse(JSON.parse(Buffer.concat(chunks).toString('utf8')));
  } catch {
    throw new EndpointError(
      400,
      'could not parse the HTTP request body: data did not match any variant of untagged enum Payload',
    );
  }
}

export interface Credentials {
  readonly user: string;
  readonly password: string;
  readonly database: string;
}

/**
 * Reads the `Neon-Connection-String` header.
 *
 * Neon routes by the hostname in this header, and rejects IP addresses. We have only one upstream server, so we accept any host
 * and use only the user, password and database. `?options=` and `?sslmode=` are ignored, because a transaction pooler would
 * reject them. Error messages never include the header, because it contains a password.
 */
function readCredentials(header: string | string[] | undefined): Credentials {
  if (typeof header !== 'string')
    throw new EndpointError(400, 'invalid header: neon-connection-string');
  const url = URL.parse(header);
  if (url === null) throw new EndpointError(400, 'invalid connection string');
  if (url.protocol !== 'postgres:' && url.protocol !== 'postgresql:') {
    throw new EndpointError(400, 'incorrect scheme');
  }
  const database = decode(url.pathname.slice(1), 'invalid database name');
  if (database === '') throw new EndpointError(400, 'missing database name');
  if (database.includes('/')) throw new EndpointError(400, 'invalid database name');
  const user = decode(url.username, 'invalid username');
  if (user === '') throw new EndpointError(400, 'missing username');
  const password = decode(url.password, 'invalid password');
  if (password === '') {
    throw new EndpointError(400, 'missing authentication credentials: required password');
  }
  return { user, password, database };
}

function decode(text: string, message: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    throw new EndpointError(400, message);
  }
}
