import type { JsonObject } from './json.ts';
import type { LogFields, Logger } from './ports.ts';

/** A longer `tracestate` is dropped. */
const MAX_TRACE_HEADER_CHARS = 512;

/** The kinds of spans in OpenTelemetry. */
export type SpanKind = 'server' | 'client' | 'producer' | 'consumer';

/** Attributes never contain payloads, results, error messages or secrets. */
export type SpanAttributes = Readonly<Record<string, string | number | boolean>>;

export interface SpanOptions {
  readonly kind: SpanKind;
  /** Default: the active span, if the tracer knows one. */
  readonly parent?: TraceContext | undefined;
  readonly attributes?: SpanAttributes;
}

/** One operation within a trace. */
export interface Span {
  /** Send this with every call that belongs to the span. undefined: there is no trace. */
  readonly context: TraceContext | undefined;
  rename(name: string): void;
  set(attributes: SpanAttributes): void;
  /** Links the span to a related trace. */
  link(context: TraceContext | undefined): void;
  /** @param error the error code, if the operation failed */
  end(error?: string): void;
}

/** Creates spans. */
export interface Tracer {
  start(name: string, options: SpanOptions): Span;
}

/** Records nothing, but passes on the trace context of the parent. */
export const NO_TRACER: Tracer = {
  start: (_name, { parent }) => ({
    context: parent,
    rename: nothing,
    set: nothing,
    link: nothing,
    end: nothing,
  }),
};

function nothing(): void {}

/** W3C trace context, as stored in the headers of a job. */
export interface TraceContext {
  readonly traceparent: string;
  readonly tracestate?: string;
}

/**
 * Reads the two headers of W3C Trace Context. Invalid headers are ignored, so that they never make a request fail. For newer
 * versions, it keeps the four fields of version 00, as the standard requires.
 *
 * @example readTraceContext('00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01', undefined)
 */
export function readTraceContext(
  traceparent: string | undefined,
  tracestate: string | undefined,
): TraceContext | undefined {
  const match = /^([0-9a-f]{2})-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})(-.*)?$/.exec(
    traceparent?.trim() ?? '',
  );
  if (match === null) return undefined;
  const [, version, traceId = '', parentId = '', flags, rest] = match;
  if (version === 'ff' || /^0+$/.test(traceId) || /^0+$/.test(parentId)) return undefined;
  if (version === '00' && rest !== undefined) return undefined;
  const valid = `${version}-${traceId}-${parentId}-${flags}`;
  return isState(tracestate) ? { traceparent: valid, tracestate } : { traceparent: valid };
}

function isState(text: string | undefined): text is string {
  return text !== undefined && text.length <= MAX_TRACE_HEADER_CHARS && /^[\x20-\x7e]+$/.test(text);
}

/** Returns the trace context in the headers of a job or an event, to send it on with a request. */
export function traceHeaders(headers: JsonObject): Record<string, string> {
  const found: Record<string, string> = {};
  for (const name of ['traceparent', 'tracestate']) {
    const value = headers[name];
    if (typeof value === 'string' && /^[\x20-\x7e]+$/.test(value)) found[name] = value;
  }
  return found;
}

/**
 * Creates a log that adds the same fields to every line. They replace fields of the line with the same name, so that no line
 * can name another job.
 *
 * @example const jobLog = logWith(log, { job_id: job.jobId });
 */
export function logWith(log: Logger, fixed: LogFields): Logger {
  return {
    info: (event, fields) => log.info(event, { ...fields, ...fixed }),
    warn: (event, fields) => log.warn(event, { ...fields, ...fixed }),
    error: (event, fields) => log.error(event, { ...fields, ...fixed }),
  };
}

/** Reads the trace context from the headers of a job. */
export function readJobTrace({
  headers,
}: {
  readonly headers: JsonObject;
}): TraceContext | undefined {
  const { traceparent, tracestate } = headers;
  return readTraceContext(
    typeof traceparent === 'string' ? traceparent : undefined,
    typeof tracestate === 'string' ? tracestate : undefined,
  );
}

/**
 * Records a claim as a span of the current request, and links it to the traces of the claimed jobs.
 *
 * @param getJobs returns the claimed jobs
 */
export async function tracedClaim<Claimed>(
  { tracer = NO_TRACER, trace }: { readonly tracer?: Tracer; readonly trace?: TraceContext },
  queues: readonly string[],
  claim: () => Promise<Claimed>,
  getJobs: (claimed: Claimed) => readonly { readonly headers: JsonObject }[],
): Promise<Claimed> {
  const span = tracer.start(`claim ${queues.length === 1 ? queues[0] : 'of several queues'}`, {
    kind: 'client',
    parent: trace,
    attributes: queueAttributes(queues.join(' '), 'claim'),
  });
  try {
    const claimed = await claim();
    const jobs = getJobs(claimed);
    for (const job of jobs) span.link(readJobTrace(job));
    span.set({ 'messaging.batch.message_count': jobs.length });
    span.end();
    return claimed;
  } catch (thrown) {
    span.end('claim_failed');
    throw thrown;
  }
}

/** OpenTelemetry's attributes for a queue and an operation on it. */
export function queueAttributes(queue: string, operation: string): Record<string, string> {
  return {
    'messaging.system': 'leasehold',
    'messaging.destination.name': queue,
    'messaging.operation.name': operation,
  };
}
