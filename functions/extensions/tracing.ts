/**
 * Tracing middleware that builds on the app's OpenTelemetry setup. It uses the global provider and propagator, so the app
 * controls sampling and export. Spans contain names, ids, numbers and codes, but never payloads or error messages.
 */
import {
  context,
  propagation,
  ROOT_CONTEXT,
  SpanKind,
  SpanStatusCode,
  trace,
} from '@opentelemetry/api';
import type { Attributes, Context, Span } from '@opentelemetry/api';

import type { Middleware } from '../../shared/handlers/context.ts';
import { describeError } from '../../shared/jobs/attempt-error.ts';
import type { AddingJob } from '../../shared/jobs/middleware.ts';

/** Trace headers longer than this are dropped, so that baggage from an outside caller can't make a job's headers too large. */
const MAX_HEADER_CHARS = 1024;

/**
 * Records an OpenTelemetry span for each job that you add, and a child span for each attempt. Inside the handler, the attempt's
 * span is the active span, and is also available as `job.headers.traceparent`. Nothing is recorded unless you register a tracer
 * provider.
 *
 * @example leasehold({ jobs, use: [tracing] });
 */
export const tracing: Middleware = {
  enqueue: (job, next) => {
    // An explicit `traceparent` from the caller takes precedence over the active span.
    const parent = propagation.extract(context.active(), job.headers);
    return inSpan('enqueue', job, parent, next);
  },
  run: (job, _context, next) => {
    // Start from the root context, because the active span belongs to whatever woke the worker and is unrelated to this job.
    const parent = propagation.extract(ROOT_CONTEXT, job.headers);
    return inSpan('process', job, parent, async (span) => {
      span.setAttribute('leasehold.job.attempt', job.attempt);
      span.setAttribute('leasehold.outcome', 'failed');
      span.setAttribute('leasehold.outcome', (await next()).outcome);
    });
  },
};

async function inSpan(
  operation: 'enqueue' | 'process',
  job: Omit<AddingJob, 'headers'> & { readonly headers: object },
  parent: Context,
  run: (span: Span) => Promise<void>,
): Promise<void> {
  const kind = operation === 'enqueue' ? SpanKind.PRODUCER : SpanKind.CONSUMER;
  const attributes: Attributes = {
    'messaging.system': 'leasehold',
    'messaging.operation.name': operation,
    'messaging.operation.type': operation === 'enqueue' ? 'send' : 'process',
    'messaging.destination.name': job.queue,
    'messaging.message.id': job.id,
    'leasehold.job.type': job.type,
  };
  const name = `${operation} ${job.queue ?? job.type}`;
  const span = trace.getTracer('leasehold').startSpan(name, { kind, attributes }, parent);
  const active = trace.setSpan(parent, span);
  propagation.inject(active, job.headers, {
    set: (headers, header, value) => {
      if (value.length <= MAX_HEADER_CHARS) Reflect.set(headers, header, value);
    },
  });
  try {
    await context.with(active, () => run(span));
  } catch (error) {
    span.setAttribute('error.type', describeError(error).code);
    span.setStatus({ code: SpanStatusCode.ERROR });
    throw error;
  } finally {
    span.end();
  }
}
