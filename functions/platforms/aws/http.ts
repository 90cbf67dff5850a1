/** Requests and responses as a function URL or an HTTP API of API Gateway exchanges them with a function (payload format 2.0). */
import { isUtf8 } from 'node:buffer';
import type { Writable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import * as z from 'zod';

/** The part of Lambda's context that we use. */
export interface LambdaContext {
  getRemainingTimeInMillis(): number;
}

/** A handler that gets a stream for the response. Only Lambda's runtime can call it. */
export type StreamHandler<Stream = unknown> = (
  event: unknown,
  stream: Stream,
  context: LambdaContext,
) => Promise<void>;

/** A global of Lambda's runtime. The AWS SDK creates it too, with other content. */
interface LambdaRuntime {
  readonly streamifyResponse?: (handler: StreamHandler<Writable>) => StreamHandler;
  readonly HttpResponseStream?: { from(stream: Writable, head: object): Writable };
}

/** The fields of payload format 2.0 that we read. */
export const httpEvent = z.looseObject({
  version: z.literal('2.0'),
  rawPath: z.string(),
  rawQueryString: z.string(),
  headers: z.record(z.string(), z.string().optional()),
  cookies: z.array(z.string()).optional(),
  body: z.string().nullish(),
  isBase64Encoded: z.boolean(),
  requestContext: z.looseObject({
    domainName: z.string().optional(),
    stage: z.string().optional(),
    http: z.looseObject({ method: z.string() }),
  }),
});

export type HttpEvent = z.infer<typeof httpEvent>;

/** Stage of function URLs, and of HTTP APIs without stages. It is not part of the path. */
const DEFAULT_STAGE = '$default';
const WITHOUT_BODY = new Set(['GET', 'HEAD']);

/**
 * Creates the request that the client sent from an event of payload format 2.0.
 *
 * @returns undefined for methods, hosts and headers that Lambda lets through, but `Request` rejects
 */
export function toRequest(event: HttpEvent): Request | undefined {
  const { rawQueryString: query, requestContext } = event;
  const { method } = requestContext.http;
  const host = requestContext.domainName ?? event.headers['host'];
  const url = `https://${host}${getPath(event)}${query === '' ? '' : `?${query}`}`;
  try {
    return new Request(url, {
      method,
      headers: toHeaders(event),
      // `Request` accepts no body for these methods.
      body: WITHOUT_BODY.has(method) ? null : toBody(event),
    });
  } catch {
    return undefined;
  }
}

/** API Gateway puts the stage in front of the path and decodes the path. This undoes both. */
export function getPath({ rawPath, requestContext: { stage = DEFAULT_STAGE } }: HttpEvent): string {
  const prefix = `/${stage}`;
  const hasStage =
    stage !== DEFAULT_STAGE && (rawPath === prefix || rawPath.startsWith(`${prefix}/`));
  return encodePath(hasStage ? rawPath.slice(prefix.length) : rawPath) || '/';
}

/** Encodes only characters that no encoded path contains, so a path that is already encoded stays unchanged. */
function encodePath(path: string): string {
  const unencoded = /%(?![\da-f]{2})|[^\x21-\x7e]|[?#"<>\\^`{|}]/gi;
  return path.toWellFormed().replace(unencoded, encodeURIComponent);
}

function toHeaders({ headers, cookies = [] }: HttpEvent): Headers {
  const all = new Headers();
  for (const [name, value] of Object.entries(headers)) {
    // AWS decodes the bytes of a header as UTF-8. `Headers` wants one character per byte.
    if (value !== undefined) all.set(name, Buffer.from(value).toString('latin1'));
  }
  if (cookies.length > 0) all.set('cookie', cookies.join('; '));
  return all;
}

function toBody({ body, isBase64Encoded }: HttpEvent): Uint8Array<ArrayBuffer> | null {
  return body == null ? null : Buffer.from(body, isBase64Encoded ? 'base64' : 'utf8');
}

/** The body is sent as text if its bytes are text, and otherwise in base64. */
export async function toBufferedResponse(response: Response) {
  const bytes = Buffer.from(await response.arrayBuffer());
  const isText = isUtf8(bytes);
  return {
    ...toHead(response),
    body: bytes.toString(isText ? 'utf8' : 'base64'),
    isBase64Encoded: !isText,
  };
}

/** Sends a response while it is created. Resolves when it is complete. */
export async function streamResponse(response: Response, stream: Writable): Promise<void> {
  const output = getLambdaRuntime()?.HttpResponseStream?.from(stream, toHead(response)) ?? stream;
  // The runtime sends status and headers with the first write, and the body may begin much later.
  output.write('');
  await pipeline(atLeastOneByte(response), output);
}

/**
 * In some accounts, a function URL never ends a stream without a body, such as a redirect. So that gets a line break.
 * See https://github.com/aws/aws-lambda-nodejs-runtime-interface-client/issues/95.
 */
function atLeastOneByte({ body }: Response): ReadableStream<Uint8Array> | string[] {
  let isEmpty = true;
  const padding = new TransformStream<Uint8Array, Uint8Array>({
    transform: (chunk, output) => {
      isEmpty &&= chunk.length === 0;
      output.enqueue(chunk);
    },
    flush: (output) => (isEmpty ? output.enqueue(Buffer.from('\n')) : undefined),
  });
  return body?.pipeThrough(padding) ?? ['\n'];
}

function toHead({ status, headers }: Response) {
  return {
    statusCode: status,
    headers: Object.fromEntries([...headers].filter(([name]) => name !== 'set-cookie')),
    cookies: headers.getSetCookie(),
  };
}

/** Marks a handler, so that the runtime passes a stream to it. */
export function toStreamHandler(handler: StreamHandler<Writable>): StreamHandler {
  return getLambdaRuntime()?.streamifyResponse?.(handler) ?? (handler as StreamHandler);
}

function getLambdaRuntime(): LambdaRuntime | undefined {
  return (globalThis as { readonly awslambda?: LambdaRuntime }).awslambda;
}
