/**
 * Sends the requests of jobs on Node, Deno and Bun. For a host that isn't listed, `guardedFetch`
 * calls `checkUnlisted`, then `lookup`, judges the addresses, and passes them to `fetch`.
 */
import type { IncomingMessage, RequestOptions } from 'node:http';
import { isIP } from 'node:net';
import type { LookupFunction } from 'node:net';
import { Readable } from 'node:stream';

import { rejectTarget } from '../../../shared/handlers/guarded-fetch.ts';
import { Escalate } from '../../../shared/jobs/errors.ts';
import { waitAtMost } from '../../../shared/lib/async.ts';
import type { Outbound } from '../../../shared/lib/ports.ts';
import { webOutbound, webTimer } from '../../../shared/lib/web-ports.ts';

/** Statuses that can't have a body. The `Response` constructor throws if it is given one. */
const WITHOUT_BODY = new Set([101, 204, 205, 304]);
/** Some name servers never answer for one of the two address families. */
const OTHER_FAMILY_MS = 500;
/** The oldest versions whose `node:https` connects to the address that we give it. */
const OLDEST_TO_PIN = { Deno: '2.7.14', Bun: '1.3.14' };

export function chooseOutbound(): Outbound {
  return 'EdgeRuntime' in globalThis ? supabaseOutbound : nodeOutbound;
}

/**
 * Connects only to the addresses that were checked. The global `fetch` would resolve the name
 * again, so the domain's owner could switch it to a private address after our check (DNS
 * rebinding). The TLS certificate must still match the name. Redirects aren't followed.
 */
export const nodeOutbound: Outbound = { checkUnlisted: checkVersion, lookup, fetch: sendPinned };

/**
 * Supabase's `node:http` can't pin an address. TLS has to stand in for that, because a private
 * server has no certificate for a stranger's name.
 */
const supabaseOutbound: Outbound = {
  checkUnlisted: ({ protocol }) => {
    if (protocol !== 'https:')
      throw rejectTarget('must be https on Supabase, unless allowedHosts lists its host');
  },
  lookup,
  fetch: (request) => webOutbound.fetch(request),
};

function checkVersion(): void {
  for (const [runtime, oldest] of Object.entries(OLDEST_TO_PIN)) {
    const version = process.versions[runtime.toLowerCase()];
    if (version === undefined || version.localeCompare(oldest, 'en', { numeric: true }) >= 0)
      continue;
    throw new Escalate(
      `${runtime} ${version} cannot keep a request to a public host out of your private network. Upgrade to ${runtime} ${oldest} or later, or list the host in allowedHosts. Then retry this job.`,
    );
  }
}

/**
 * Asks the name servers directly. A process runs only two calls of `dns.lookup` at once, and can't
 * cancel them, so one silent domain would hold up every connection of the app.
 */
async function lookup(host: string): Promise<readonly string[]> {
  const name = host.replace(/^\[|\]$/g, '');
  if (isIP(name)) return [name];
  const { promises: dns } = await import('node:dns');
  const families = [dns.resolve4(name), dns.resolve6(name)].map(async (asked) => {
    const addresses = await asked;
    if (addresses.length === 0) throw noAddress(name);
    return addresses;
  });
  await Promise.any(families).catch(() => families[0]);
  const answers = await Promise.all(
    families.map((family) => waitAtMost(webTimer, OTHER_FAMILY_MS, () => family)),
  );
  return answers.flatMap((answer) => (answer.kind === 'value' ? answer.value : []));
}

async function sendPinned(
  request: Request,
  { addresses }: { readonly addresses?: readonly string[] } = {},
): Promise<Response> {
  const url = new URL(request.url);
  const body = Buffer.from(await request.arrayBuffer());
  // Import these modules lazily, because loading them would double the cold start time.
  const { request: send } = await (url.protocol === 'https:'
    ? import('node:https')
    : import('node:http'));
  const options: RequestOptions = {
    method: request.method,
    headers: { ...Object.fromEntries(request.headers), 'content-length': body.byteLength },
    signal: request.signal,
    agent: false, // A reused connection could point to a different address.
    ...(addresses === undefined ? {} : { lookup: pinTo(addresses) }),
  };
  const incoming = await new Promise<IncomingMessage>((resolve, reject) => {
    send(url, options, resolve)
      // Without this listener, a 101 would end the request with neither a response nor an error.
      .once('upgrade', (response, socket) => {
        socket.destroy();
        resolve(response);
      })
      .on('error', (cause) => reject(new TypeError('The request failed.', { cause })))
      .end(body);
  });
  try {
    return toResponse(incoming);
  } catch (error) {
    incoming.destroy();
    throw error;
  }
}

/** Creates a DNS lookup function that returns the given addresses instead of resolving the name. */
function pinTo(addresses: readonly string[]): LookupFunction {
  const known = addresses.map((address) => ({ address, family: isIP(address) }));
  return (host, { all }, done) => {
    const [first] = known;
    if (first === undefined) done(noAddress(host), '');
    else if (all === true) done(null, known);
    else done(null, first.address, first.family);
  };
}

function noAddress(host: string): Error {
  return Object.assign(new Error(`No address was found for ${host}.`), { code: 'ENOTFOUND' });
}

function toResponse(incoming: IncomingMessage): Response {
  // Bun before 1.4 has no `headersDistinct`.
  const { statusCode: status = 0, rawHeaders: raw } = incoming;
  const headers = new Headers();
  for (let at = 0; at < raw.length; at += 2) headers.append(raw[at] ?? '', raw[at + 1] ?? '');
  const hasBody = !WITHOUT_BODY.has(status);
  // Don't drain it, because the receiver may never close the connection.
  if (!hasBody) incoming.destroy();
  const body = hasBody ? (Readable.toWeb(incoming) as ReadableStream<Uint8Array>) : null;
  if (status >= 200 && status <= 599) return new Response(body, { status, headers });
  // Servers also send statuses that the constructor refuses, such as 999.
  const response = new Response(body, { status: 500, headers });
  return Object.defineProperty(response, 'status', { value: status });
}
