import type { HttpDeps } from '../../functions/http/route.ts';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { z } from 'zod';

import type { Tracing } from '../../functions/extension.ts';
import { tracing } from '../../functions/extensions/tracing.ts';
import { createApp } from '../../functions/http/app.ts';
import { createClient } from '../../shared/client/client.ts';
import type { Client } from '../../shared/client/client.ts';
import { work } from '../../shared/client/work.ts';
import { runTask } from '../../shared/dispatch/tasks.ts';
import { defineJob } from '../../shared/jobs/define-job.ts';
import { createRegistry } from '../../shared/jobs/registry.ts';
import { SCOPES } from '../../shared/lib/names.ts';
import { webClock, webRandom, webTimer } from '../../shared/lib/web-ports.ts';
import { createPushApp } from '../push/support/push-app.ts';
import type { PushApp } from '../push/support/push-app.ts';
import { signToken } from '../routes/support/app-harness.ts';
import { RecordingLog } from '../unit/support/recording-log.ts';
import { startCollector } from './support/collector.ts';
import type { CollectedSpan, Collector } from './support/collector.ts';

let push: PushApp;
let collector: Collector;
let service: Tracing;
let shop: Tracing;
let client: Client;
const log = new RecordingLog();
const seenByHandler: unknown[] = [];
const handlers = createRegistry([
  defineJob({
    queue: 'handled',
    type: 'order.paid',
    schema: z.object({ order: z.number() }),
    run: async (job) => {
      seenByHandler.push(job.headers['traceparent']);
      if (job.payload.order < 0) throw new Error('a secret word');
    },
  }),
]);

const deps = (): HttpDeps =>
  push.app.deps({ handlers, tracer: service.tracer, flushSpans: () => service.flush() });

beforeAll(async () => {
  push = await createPushApp();
  collector = await startCollector();
  const tracingOf = (serviceName: string): Tracing => {
    const variables = {
      OTEL_EXPORTER_OTLP_ENDPOINT: collector.url,
      OTEL_SERVICE_NAME: serviceName,
    };
    const ports = { clock: webClock, timer: webTimer, random: webRandom, log };
    const made = tracing.tracing?.(variables, { ...ports, fetch: (request) => fetch(request) });
    if (made === undefined) throw new Error('tracing is off');
    return made;
  };
  service = tracingOf('jobs');
  shop = tracingOf('shop');
  client = createClient({
    url: 'https://leasehold.test',
    token: await signToken(SCOPES.join(' ')),
    fetch: async (request) => await createApp(deps()).fetch(request),
    tracer: shop.tracer,
  });
});
afterAll(async () => {
  await collector.close();
  await push.close();
});

/** Sends the remaining spans of both, and returns the only new span with this name. */
async function collected(): Promise<(name: string) => CollectedSpan> {
  await push.app.backgroundDone();
  await shop.flush();
  const spans = collector.spans.splice(0);
  return (name) => {
    const found = spans.filter((span) => span.name === name);
    if (found.length !== 1) {
      throw new Error(`${found.length} of ${name} in ${spans.map((span) => span.name).join(', ')}`);
    }
    return found[0] as CollectedSpan;
  };
}

const below = (parent: CollectedSpan): object => ({
  traceId: parent.traceId,
  parentSpanId: parent.spanId,
});

test('S1.19 one trace covers the producer, adding the job and the run of the handler', async () => {
  await client.enqueue('order.paid', { order: 1 }, { queue: 'handled' });
  await push.work('handled', deps());
  const span = await collected();
  const producer = span('enqueue handled');
  expect(producer).toMatchObject({ kind: 4, attributes: { 'service.name': 'shop' } });
  const request = span('POST /v1/jobs');
  expect(request).toMatchObject({ ...below(producer), kind: 2 });
  expect(request.attributes).toMatchObject({
    'service.name': 'jobs',
    'http.response.status_code': 201,
  });
  const run = span('process handled');
  expect(run).toMatchObject({ ...below(request), kind: 5, status: 0 });
  expect(run.attributes).toMatchObject({
    'leasehold.outcome': 'succeeded',
    'leasehold.job.attempt': 1,
  });
  expect(seenByHandler).toEqual([`00-${run.traceId}-${run.spanId}-01`]);
  // The claim belongs to the trace of its caller, and links to the trace of the job.
  const claim = span('claim handled');
  expect(claim).toMatchObject({ ...below(span('POST /v1/work')), links: [request.spanId] });
});

test('S1.19 a job that the deployment starts by itself is in the trace, too', async () => {
  await client.enqueue('order.paid', { order: 2 }, { queue: 'handled' });
  await push.app.backgroundDone();
  await runTask(deps(), { task: 'work', queue: 'handled' });
  const span = await collected();
  expect(span('process handled')).toMatchObject(below(span('POST /v1/jobs')));
});

test('S1.19 a failed attempt is a span with its error code, without its text or payload', async () => {
  await client.enqueue('order.paid', { order: -8_180_339_887 }, { queue: 'handled' });
  await push.work('handled', deps());
  const run = (await collected())('process handled');
  expect(run.status).toBe(2);
  expect(run.attributes).toMatchObject({ 'leasehold.outcome': 'retrying' });
  expect(run.attributes['error.type']).toEqual(expect.any(String));
  expect(JSON.stringify(run)).not.toMatch(/secret word|8180339887/);
});

test('S1.19 a pushed job sends the trace of its push to the receiver', async () => {
  await push.configure('pushed', '/ok');
  await client.enqueue('order.paid', { order: 3 }, { queue: 'pushed' });
  await push.work('pushed', deps());
  const span = await collected();
  const sent = span('push pushed');
  expect(sent).toMatchObject({ ...below(span('POST /v1/jobs')), kind: 3 });
  const [received] = push.receiver.received;
  expect(received?.headers['traceparent']).toBe(`00-${sent.traceId}-${sent.spanId}-01`);
});

test('S1.19 a pull worker continues the trace of its job', async () => {
  await client.enqueue('order.paid', { order: 3 }, { queue: 'pulled' });
  const stop = new AbortController();
  const seen: unknown[] = [];
  await work(
    client,
    'pulled',
    async (job) => {
      seen.push(job.headers['traceparent']);
      stop.abort();
    },
    { signal: stop.signal },
  );
  const span = await collected();
  const run = span('process pulled');
  expect(run).toMatchObject({
    ...below(span('POST /v1/jobs')),
    attributes: { 'service.name': 'shop' },
  });
  expect(seen).toEqual([`00-${run.traceId}-${run.spanId}-01`]);
});

test('if the caller does not sample its trace, no spans are sent, and the trace still continues', async () => {
  const traceparent = '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00';
  const request = await push.app.request('POST', '/v1/jobs', {
    body: { queue: 'unsampled', type: 't', payload: null },
    headers: { traceparent },
  });
  const { body } = await push.app.callApp({ deps: deps() }, request);
  const job = await push.job(body['id'] as string);
  expect(job.headers['traceparent']).toMatch(
    /^00-0af7651916cd43dd8448eb211c80319c-[0-9a-f]{16}-00$/,
  );
  await push.app.backgroundDone();
  expect(collector.spans).toEqual([]);
});

test('refused spans are dropped and logged, and no request fails', async () => {
  collector.status = 503;
  expect((await createApp(deps()).fetch(await push.app.request('GET', '/v1/queues'))).status).toBe(
    200,
  );
  await push.app.backgroundDone();
  collector.status = 200;
  expect(log.lines.filter(({ event }) => event === 'spans_dropped')).toMatchObject([
    { fields: { spans: 1, reason: 'rejected', status: 503 } },
  ]);
});
