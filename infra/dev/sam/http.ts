/** Converts between HTTP and the events and results of function URLs and API Gateway. */
import { isUtf8 } from 'node:buffer';
import { randomUUID } from 'node:crypto';
import type { IncomingMessage, OutgoingHttpHeaders, ServerResponse } from 'node:http';
import { unescape } from 'node:querystring';

import type { Route } from './template.ts';

export const ANY_PATH: Route = { method: 'ANY', path: '$default', version: '2.0' };

/** The status and headers of a function's response. */
export interface Head {
  readonly statusCode?: number;
  readonly headers?: OutgoingHttpHeaders;
  readonly multiValueHeaders?: OutgoingHttpHeaders;
  readonly cookies?: readonly string[];
}

/**
 * On Lambda, Leasehold always serves https, so its session cookie is `Secure`. Safari doesn't store
 * such a cookie for `http://localhost`, so the browser gets it under another name.
 */
const SESSION = { secure: '__Secure-leasehold=', plain: 'leasehold_session=' };

/** Returns the path's parameters if the route matches. */
export function matchRoute(
  route: Route,
  { method, url = '/' }: IncomingMessage,
): Record<string, string> | undefined {
  if (route.method !== 'ANY' && route.method !== method) return undefined;
  if (route.path === '$default') return {};
  const names: string[] = [];
  const pattern = route.path
    .replace(/\/$/, '')
    .replaceAll(/\{([^}+]+)(\+?)\}|[^\w/]/g, (sign, name?: string, greedy?: string) => {
      if (name === undefined) return `\\${sign}`;
      names.push(name);
      return greedy ? '(.*)' : '([^/]+)';
    });
  const values = new RegExp(`^${pattern}/?$`).exec(url.replace(/\?.*/s, ''))?.slice(1);
  return values && Object.fromEntries(names.map((name, at) => [name, unescape(values[at] ?? '')]));
}

/** As in API Gateway, a literal segment beats a parameter, and that beats a greedy one. */
export function bySpecificity(a: Route, b: Route): number {
  const rank = ({ path, method }: Route): string => {
    if (path === '$default') return '3';
    const segments = path.split('/').map((one) => (one.endsWith('+}') ? 2 : +one.startsWith('{')));
    return `${segments.join('')}-${+(method === 'ANY')}`;
  };
  return Number(rank(a) > rank(b)) - Number(rank(a) < rank(b));
}

export function toEvent(request: IncomingMessage, bytes: Buffer, route: Route): object {
  const { method = 'GET', url = '/' } = request;
  const [path = '/', query = ''] = url.split(/\?(.*)/s);
  const { cookie, ...headers } = request.headers;
  const search = new URLSearchParams(query);
  const multi = Object.fromEntries([...search.keys()].map((key) => [key, search.getAll(key)]));
  const parameters = matchRoute(route, request) ?? {};
  const isV1 = route.version === '1.0';
  const hasTextType = /^(?:text\/|application\/(?:json|javascript|xml))/.test(
    headers['content-type'] ?? '',
  );
  const isBase64Encoded = bytes.length > 0 && !(isUtf8(bytes) && (isV1 || hasTextType));
  const absent = isV1 ? null : undefined;
  const single = Object.entries(multi).map(([key, all]) => [key, isV1 ? all.at(-1) : all.join()]);
  const common = {
    body: bytes.length > 0 ? bytes.toString(isBase64Encoded ? 'base64' : 'utf8') : absent,
    isBase64Encoded,
    pathParameters: Object.keys(parameters).length > 0 ? parameters : absent,
    queryStringParameters: query ? (Object.fromEntries(single) as object) : absent,
  };
  const context = { domainName: headers.host, requestId: randomUUID() };
  const caller = { sourceIp: '127.0.0.1', userAgent: headers['user-agent'] };
  if (isV1) {
    // A REST API keeps the case of header names.
    const multiValueHeaders: Record<string, string[]> = Object.create(null) as never;
    for (const [at, name] of request.rawHeaders.entries())
      if (at % 2 === 0) (multiValueHeaders[name] ??= []).push(request.rawHeaders[at + 1] ?? '');
    const last = Object.entries(multiValueHeaders).map(([name, all]) => [name, all.at(-1)]);
    return {
      ...common,
      resource: route.path,
      path,
      httpMethod: method,
      headers: Object.fromEntries(last) as object,
      multiValueHeaders,
      multiValueQueryStringParameters: query ? multi : null,
      requestContext: { ...context, stage: 'Prod', httpMethod: method, path, identity: caller },
    };
  }
  const routeKey = route.path === '$default' ? '$default' : `${route.method} ${route.path}`;
  return {
    ...common,
    version: '2.0',
    routeKey,
    rawPath: path,
    rawQueryString: query,
    headers,
    cookies: cookie
      ?.split('; ')
      .map((one) =>
        one.startsWith(SESSION.plain) ? one.replace(SESSION.plain, SESSION.secure) : one,
      ),
    requestContext: { ...context, routeKey, stage: '$default', http: { method, path, ...caller } },
  };
}

/** @throws if API Gateway would reject the result */
export function respond(response: ServerResponse, json: string, route: Route): void {
  const result = JSON.parse(json) as (Head & { body?: string; isBase64Encoded?: boolean }) | null;
  if (result?.statusCode === undefined) {
    if (route.version === '1.0')
      throw new Error('A function behind a REST API must return a statusCode.');
    const body = typeof result === 'string' ? result : json;
    return void response.writeHead(200, { 'content-type': 'application/json' }).end(body);
  }
  if (typeof (result.body ?? '') !== 'string')
    throw new Error('The body of its response must be a string.');
  writeHead(response, result);
  response.end(Buffer.from(result.body ?? '', result.isBase64Encoded ? 'base64' : 'utf8'));
}

export function writeHead(response: ServerResponse, head: Head): void {
  const cookies = head.cookies?.map((one) =>
    one.startsWith(SESSION.secure)
      ? one.replace(SESSION.secure, SESSION.plain).replace('; Secure', '')
      : one,
  );
  response.writeHead(head.statusCode ?? 200, {
    ...head.headers,
    ...head.multiValueHeaders,
    ...(cookies?.length && { 'set-cookie': cookies }),
  });
}
