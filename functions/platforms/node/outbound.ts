import type { IncomingMessage, RequestOptions } from 'node:http';
import { isIP } from 'node:net';
import type { LookupFunction } from 'node:net';
import { Readable } from 'node:stream';

import type { Outbound } from '../../../shared/lib/ports.ts';

/** Statuses that can't have a body. The `Response` constructor throws if it is given one. */
const WITHOUT_BODY = new Set([101, 204, 205, 304]);

/**
 * Sends outbound requests in Node, connecting only to the addresses that were already resolved and checked. `fetch` would resolve
 * the hostname again, so the domain's owner could switch it to a private address after our check (DNS rebinding). The TLS
 * certificate must still match the hostname. Redirects aren't followed.
 */
export const nodeOutbound: Outbound = {
  lookup: async (host) => {
    const { lookup } = await import('node:dns/promises');
    const found = await lookup(host.replace(/^\[|\]$/g, ''), { all: true });
    return found.map(({ address }) => address);
  },
  fetch: async (request, { addresses } = {}) => {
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
      ...(addresses === undefined ? {} : { lookup: createLookup(addresses) }),
    };
    const incoming = await new Promise<IncomingMessage>((resolve, reject) => {
      send(url, options, resolve)
        .once('error', (cause) => reject(new TypeError('The request failed.', { cause })))
        .end(body);
    });
    return toResponse(incoming);
  },
};

/** Creates a DNS lookup function that returns the given addresses instead of resolving the hostname. */
function createLookup(addresses: readonly string[]): LookupFunction {
  const known = addresses.map((address) => ({ address, family: isIP(address) }));
  return (host, { all }, done) => {
    const [first] = known;
    if (first === undefined) {
      done(
        Object.assign(new Error(`No address was found for ${host}.`), { code: 'ENOTFOUND' }),
        '',
      );
    } else if (all === true) {
      done(null, known);
    } else {
      done(null, first.address, first.family);
    }
  };
}

function toResponse(incoming: IncomingMessage): Response {
  const status = incoming.statusCode ?? 0;
  const headers = new Headers();
  for (const [name, values] of Object.entries(incoming.headersDistinct)) {
    for (const value of values ?? []) headers.append(name, value);
  }
  if (WITHOUT_BODY.has(status)) {
    incoming.resume();
    return new Response(null, { status, headers });
  }
  const body = Readable.toWeb(incoming) as ReadableStream<Uint8Array>;
  return new Response(body, { status, headers });
}
