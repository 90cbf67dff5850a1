/** Converts web requests and responses to and from payload format 2.0, which Lambda function URLs and API Gateway HTTP APIs use. */
import { isUtf8 } from 'node:buffer';
import type { Writable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import * as z from 'zod';

/** The part of Lambda's context that we use. */
export interface LambdaContext {
  getRemainingTimeInMillis(): number;
  /** Ends with the alias or version, if the caller named one. */
  readonly invokedFunctionArn?: string;
}

/** A handler that writes its response to a stream. Only the Lambda runtime can call it. */
export type StreamHandler<Stream = unknown> = (
  event: unknown,
  stream: Stream,
  context: LambdaContext,
) => Promise<void>;

/**
 * The Lambda runtime's `awslambda` global. The members are optional, because the AWS SDK also creates this global, with different
 * contents.
 */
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

/** The stage name used by function URLs and by HTTP APIs without named stages. It doesn't appear in the path. */
const DEFAULT_STAGE = '$default';
const WITHOUT_BODY = new Set(['GET', 'HEAD']);

/**
 * Reconstructs the client's request from a Lambda event in payload format 2.0.
 *
 * @returns undefined if the event has a method, host or header that Lambda accepts but `Request` rejects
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
      // `Request` doesn't allow a body for GET or HEAD.
      body: WITHOUT_BODY.has(method) ? null : toBody(event),
    });
  } catch {
    return undefined;
  }
}

/** Returns the original request path. API Gateway prepends the stage and URL-decodes the path, so this reverses both. */
export function getPath({ rawPath, requestContext: { stage = DEFAULT_STAGE } }: HttpEvent): string {
  const prefix = `/${stage}`;
  const hasStage =
    stage !== DEFAULT_STAGE && (rawPath === prefix || rawPath.startsWith(`${prefix}/`));
  return encodePath(hasStage ? rawPath.slice(prefix.length) : rawPath) || '/';
}

/** Percent-encodes only the characters that can't appear in an encoded path, so that a path is never encoded twice. */
function encodePath(path: string): string {
  const unencoded = /%(?![\da-f]{2})|[^\x21-\x7e]|[?#"<>\\^`{|}]/gi;
  return path.toWellFormed().replace(unencoded, encodeURIComponent);
}

function toHeaders({ headers, cookies = [] }: HttpEvent): Headers {
  const all = new Headers();
  for (const [name, value] of Object.entries(headers)) {
    // Convert to latin1, because AWS decodes header values as UTF-8 but `Headers` expects one character per byte.
    if (value !== undefined) all.set(name, Buffer.from(value).toString('latin1'));
  }
  if (cookies.length > 0) all.set('cookie', cookies.join('; '));
  return all;
}

function toBody({ body, isBase64Encoded }: HttpEvent): Uint8Array<ArrayBuffer> | null {
  return body == null ? null : Buffer.from(body, isBase64Encoded ? 'base64' : 'utf8');
}

/** Converts a response to Lambda's buffered format. The body is sent as text if it is valid UTF-8, and as base64 otherwise. */
export async function toBufferedResponse(response: Response) {
  const bytes = Buffer.from(await response.arrayBuffer());
  const isText = isUtf8(bytes);
  return {
    ...toHead(response),
    body: bytes.toString(isText ? 'utf8' : 'base64'),
    isBase64Encoded: !isText,
  };
}

/** Streams a response to the client. Resolves once the whole body has been sent. */
export async function streamResponse(response: Response, stream: Writable): Promise<void> {
  const output = getLambdaRuntime()?.HttpResponseStream?.from(stream, toHead(response)) ?? stream;
  // Flush the status and headers now. The runtime only sends them on the first write, and the body may not start for a while.
  output.write('');
  await pipeline(atLeastOneByte(response), output);
}

/**
 * Replaces an empty body with a line break. In some accounts, a function URL hangs on a streamed response that has no body, such
 * as a redirect. See https://github.com/aws/aws-lambda-nodejs-runtime-interface-client/issues/95.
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

/** Marks a handler as streaming, so that the Lambda runtime passes it a response stream. */
export function toStreamHandler(handler: StreamHandler<Writable>): StreamHandler {
  return getLambdaRuntime()?.streamifyResponse?.(handler) ?? (handler as StreamHandler);
}

function getLambdaRuntime(): LambdaRuntime | undefined {
  return (globalThis as { readonly awslambda?: LambdaRuntime }).awslambda;
}
