import { inspect } from 'node:util';
import { describe, expect, test } from 'vitest';

import { createTracing, tracingSettings } from '../../functions/extensions/tracing.ts';
import { MAX_BUFFERED_SPANS, SPAN_EXPORT_TIMEOUT_MS } from '../../shared/lib/limits.ts';
import { webClock, webRandom, webTimer } from '../../shared/lib/web-ports.ts';
import { ManualClock } from '../unit/support/manual-clock.ts';
import { RecordingLog } from '../unit/support/recording-log.ts';

const URL_OF = { OTEL_EXPORTER_OTLP_ENDPOINT: 'https://otlp.example' };

describe('settings of tracing', () => {
  test('tracing is off unless an endpoint is set', () => {
    expect(tracingSettings({ OTEL_SERVICE_NAME: 'jobs' })).toBeUndefined();
  });

  test('spans are sent to a path below the endpoint, and headers stay secret', () => {
    const settings = tracingSettings({
      OTEL_EXPORTER_OTLP_ENDPOINT: 'https://otlp.example/base/',
      OTEL_EXPORTER_OTLP_HEADERS: 'x-key=hunter2%2C%20yes, authorization=Basic abc=',
      OTEL_TRACES_SAMPLER_ARG: '0.25',
    });
    expect(settings).toMatchObject({ serviceName: 'leasehold', ratio: 0.25 });
    expect(settings?.url.href).toBe('https://otlp.example/base/v1/traces');
    expect(settings?.headers.map(([name, value]) => [name, value.reveal()])).toEqual([
      ['x-key', 'hunter2, yes'],
      ['authorization', 'Basic abc='],
    ]);
    expect(inspect(settings, { depth: 9 })).not.toContain('hunter2');
  });

  test.each([
    ['OTEL_EXPORTER_OTLP_ENDPOINT', { OTEL_EXPORTER_OTLP_ENDPOINT: 'ftp://x' }],
    ['OTEL_EXPORTER_OTLP_ENDPOINT', { OTEL_EXPORTER_OTLP_ENDPOINT: 'https://a:b@x' }],
    ['OTEL_EXPORTER_OTLP_ENDPOINT', { OTEL_EXPORTER_OTLP_ENDPOINT: 'https://x?key=1' }],
    [
      'OTEL_EXPORTER_OTLP_ENDPOINT',
      { OTEL_EXPORTER_OTLP_ENDPOINT: 'http://x', OTEL_EXPORTER_OTLP_HEADERS: 'key=1' },
    ],
    ['OTEL_EXPORTER_OTLP_HEADERS', { ...URL_OF, OTEL_EXPORTER_OTLP_HEADERS: 'no value' }],
    ['OTEL_EXPORTER_OTLP_HEADERS', { ...URL_OF, OTEL_EXPORTER_OTLP_HEADERS: 'a=%0d%0ab' }],
    ['OTEL_TRACES_SAMPLER_ARG', { ...URL_OF, OTEL_TRACES_SAMPLER_ARG: '1.5' }],
    ['OTEL_SERVICE_NAME', { ...URL_OF, OTEL_SERVICE_NAME: 'x'.repeat(201) }],
  ])('%s is refused when it is %j', (path, record) => {
    expect(() => tracingSettings(record)).toThrow(path);
  });
});

describe('spans between two flushes', () => {
  const tracing = (
    fetch: (request: Request) => Promise<Response>,
    log = new RecordingLog(),
    timer = webTimer,
  ) => {
    const settings = tracingSettings(URL_OF);
    if (settings === undefined) throw new Error('off');
    return createTracing(settings, { clock: webClock, random: webRandom, timer, log, fetch });
  };

  test(`${MAX_BUFFERED_SPANS} are kept, and more are dropped`, async () => {
    const sizes: number[] = [];
    const { tracer, flush } = tracing(async (request) => {
      sizes.push((await request.text()).split('"spanId"').length - 1);
      return new Response();
    });
    for (let i = 0; i < MAX_BUFFERED_SPANS + 1; i += 1) tracer.start('s', { kind: 'client' }).end();
    await flush();
    await flush();
    expect(sizes).toEqual([MAX_BUFFERED_SPANS]);
  });

  test('a collector that hangs is aborted after its time limit', async () => {
    const time = new ManualClock();
    const log = new RecordingLog();
    const hangs = (): Promise<Response> => new Promise(() => undefined);
    const { tracer, flush } = tracing(hangs, log, time.timer);
    tracer.start('s', { kind: 'client' }).end();
    const flushed = flush();
    await time.advance(SPAN_EXPORT_TIMEOUT_MS - 1);
    expect(log.lines).toEqual([]);
    await time.advance(1);
    await flushed;
    expect(log.lines).toMatchObject([{ event: 'spans_dropped', fields: { reason: 'timeout' } }]);
  });
});
