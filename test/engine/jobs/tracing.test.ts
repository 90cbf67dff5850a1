/** `leasehold/tracing`, with OpenTelemetry's own SDK as the app's provider. */
import { context, propagation, SpanKind, SpanStatusCode, trace } from '@opentelemetry/api';
import { AsyncLocalStorageContextManager } from '@opentelemetry/context-async-hooks';
import {
  CompositePropagator,
  W3CBaggagePropagator,
  W3CTraceContextPropagator,
} from '@opentelemetry/core';
import { TracerProvider } from '@opentelemetry/sdk-trace';
import type { ReadableSpan } from '@opentelemetry/sdk-trace';
import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest';
import { z } from 'zod';

import { defineJob } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import type { NodeJobs } from '../../../functions/package/node.ts';
import { tracing } from '../../../functions/package/tracing.ts';
import { createFullClient, work } from '../../../functions/package/pull.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { NO_GRACE } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';

const spans: ReadableSpan[] = [];
const tracer = trace.getTracer('shop');
const pay = defineJob({
  type: 'pay',
  schema: z.number(),
  run: async ({ payload, headers }, ctx) => {
    if (payload < 0) throw new Error('a secret word');
    if (payload === 0) await ctx.sleep('nap', '1 h');
    await Promise.resolve();
    tracer.startSpan('bank').end();
    return headers['traceparent'];
  },
});

const db = await useDatabase();
let jobs: NodeJobs;
beforeAll(() => {
  const nothing = async (): Promise<void> => undefined;
  const onEnd = (span: ReadableSpan): void => void spans.push(span);
  const processor = { onStart: () => undefined, onEnd, forceFlush: nothing, shutdown: nothing };
  const propagators = [new W3CTraceContextPropagator(), new W3CBaggagePropagator()];
  trace.setGlobalTracerProvider(new TracerProvider({ spanProcessors: [processor] }));
  propagation.setGlobalPropagator(new CompositePropagator({ propagators }));
  context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
});
beforeEach(() => {
  spans.length = 0;
  jobs = leasehold({
    ...NO_GRACE,
    jobs: [pay],
    use: [tracing],
    database: db.pool,
    logger: new RecordingLog(),
    access: () => ({ name: 'tester', scopes: 'everything' }),
  });
});

afterAll(() => {
  for (const api of [trace, propagation, context]) api.disable();
});

function only(name: string): ReadableSpan {
  const found = spans.filter((span) => span.name === name);
  expect(found).toHaveLength(1);
  return found[0] as ReadableSpan;
}

/** Each span is the child of the one before it. */
function expectLine(...names: string[]): void {
  const line = names.map(only);
  expect(line.slice(1).map((span) => span.parentSpanContext?.spanId)).toEqual(
    line.slice(0, -1).map((span) => span.spanContext().spanId),
  );
  expect(new Set(line.map((span) => span.spanContext().traceId)).size).toBe(1);
}

function inSpan<Value>(name: string, run: () => Promise<Value>): Promise<Value> {
  return tracer.startActiveSpan(name, (span) => run().finally(() => span.end()));
}

const send = (request: Request): Promise<Response> => jobs.fetch(request);
const URL = 'https://shop.test/leasehold';

test('one trace covers the request, adding the job, its attempt and the calls of its handler', async () => {
  const { id } = await inSpan('request', () => jobs.enqueue(pay, 1));
  await inSpan('another request', () => jobs.runDue());
  expectLine('request', 'enqueue pay', 'process pay', 'bank');
  expect(only('enqueue pay').kind).toBe(SpanKind.PRODUCER);
  expect(only('enqueue pay').attributes['messaging.operation.type']).toBe('send');
  const attempt = only('process pay');
  expect(attempt.kind).toBe(SpanKind.CONSUMER);
  expect(attempt.attributes).toMatchObject({
    'messaging.operation.type': 'process',
    'messaging.message.id': id,
    'leasehold.job.attempt': 1,
    'leasehold.outcome': 'returned',
  });
  const { traceId, spanId } = attempt.spanContext();
  expect((await jobs.get(id))?.result).toBe(`00-${traceId}-${spanId}-01`);
});

test('a failed attempt is a span with its error code, without its text or payload', async () => {
  await jobs.enqueue(pay, -8_180_339_887, { maxAttempts: 1 });
  await jobs.runDue();
  const { status, attributes, events } = only('process pay');
  expect(status.code).toBe(SpanStatusCode.ERROR);
  expect(attributes).toMatchObject({
    'leasehold.outcome': 'failed',
    'error.type': expect.any(String) as unknown,
  });
  expect(JSON.stringify({ status, attributes, events })).not.toMatch(/secret word|8180339887/);
});

test('the span of a job that sleeps ends without an error', async () => {
  await jobs.enqueue(pay, 0);
  await jobs.runDue();
  expect(only('process pay').status.code).toBe(SpanStatusCode.UNSET);
  expect(only('process pay').attributes['leasehold.outcome']).toBe('waiting');
});

test('a client and a pull worker continue the trace', async () => {
  const client = createFullClient({ url: URL, fetch: send, use: [tracing] });
  await inSpan('request', () => client.enqueue('pulled'));
  const stop = new AbortController();
  const run = (): void => {
    tracer.startSpan('bank').end();
    stop.abort();
  };
  await work(client, 'pulled', run, { signal: stop.signal, wait: '0 s' });
  expectLine('request', 'enqueue pulled', 'process pulled', 'bank');
  expect(only('process pulled').attributes['leasehold.outcome']).toBe('returned');
});

test("the traceparent of an HTTP call is the parent of the job's attempt", async () => {
  const [traceId, spanId] = ['0af7651916cd43dd8448eb211c80319c', 'b7ad6b7169203331'];
  const { api } = createFullClient({ url: URL, fetch: send });
  const options = { trace: { traceparent: `00-${traceId}-${spanId}-01` } };
  await api.enqueueJob({ type: 'pay', payload: 1 }, options);
  await jobs.runDue();
  expect(only('process pay').parentSpanContext).toMatchObject({ traceId, spanId });
});

test('large baggage is left out, and the trace continues', async () => {
  const baggage = propagation.createBaggage({ large: { value: 'x'.repeat(4000) } });
  const active = propagation.setBaggage(context.active(), baggage);
  const { id } = await context.with(active, () => jobs.enqueue(pay, 1, { delay: '1 h' }));
  const { rows } = await db.pool.query(
    'select jsonb_object_keys(headers) as name from leasehold.jobs where id = $1',
    [id],
  );
  expect(rows).toEqual([{ name: 'traceparent' }]);
});
