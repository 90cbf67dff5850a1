import type { JsonObject } from './json.ts';
import type { LogFields, Logger } from './ports.ts';

/** A `tracestate` header longer than this is dropped. */
const MAX_TRACE_HEADER_CHARS = 512;

/** W3C trace context, as stored in a job's headers. */
export interface TraceContext {
  readonly traceparent: string;
  readonly tracestate?: string;
}

/**
 * Parses the two W3C Trace Context headers. Invalid headers are ignored rather than failing the request. If `traceparent` uses a
 * newer version, only the four fields defined in version 00 are kept, as the standard requires.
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

/** Extracts the trace context from a job's or event's headers, so that it can be propagated to an outgoing request. */
export function traceHeaders(headers: JsonObject): Record<string, string> {
  const found: Record<string, string> = {};
  for (const name of ['traceparent', 'tracestate']) {
    const value = headers[name];
    if (typeof value === 'string' && /^[\x20-\x7e]+$/.test(value)) found[name] = value;
  }
  return found;
}

/**
 * Creates a logger that adds fixed fields to every entry. The fixed fields take precedence, so that an entry can't be attributed
 * to a different job.
 *
 * @example const jobLog = logWith(log, { job_id: job.jobId });
 */
export function logWith(log: Logger, fixed: LogFields): Logger {
  return {
    debug: (event, fields) => log.debug?.(event, { ...fields, ...fixed }),
    info: (event, fields) => log.info(event, { ...fields, ...fixed }),
    warn: (event, fields) => log.warn(event, { ...fields, ...fixed }),
    error: (event, fields) => log.error(event, { ...fields, ...fixed }),
  };
}
