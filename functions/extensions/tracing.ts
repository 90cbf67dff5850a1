import { JsonTraceSerializer } from '@opentelemetry/otlp-transformer';
import { resourceFromAttributes } from '@opentelemetry/resources';
import {
  AlwaysOnSampler,
  ParentBasedSampler,
  TraceIdRatioBasedSampler,
  TracerProvider,
} from '@opentelemetry/sdk-trace';
import type { ReadableSpan, SpanProcessor } from '@opentelemetry/sdk-trace';

import { waitAtMost, waitFields } from '../../shared/lib/async.ts';
import { isSuccessStatus, percentDecode, plainUrl } from '../../shared/lib/http.ts';
import { MAX_BUFFERED_SPANS, SPAN_EXPORT_TIMEOUT_MS } from '../../shared/lib/limits.ts';
import { openTelemetryTracer } from '../../shared/lib/open-telemetry.ts';
import type { Random } from '../../shared/lib/ports.ts';
import { Secret } from '../../shared/lib/secret.ts';
import {
  configError,
  numberSetting,
  parseSettings,
  textSetting,
} from '../../shared/lib/settings.ts';
import type { Variables } from '../../shared/lib/settings.ts';
import type { Extension, Tracing, TracingPorts } from '../extension.ts';

/**
 * Sends a span for each request, each added job and each attempt, if `OTEL_EXPORTER_OTLP_ENDPOINT` is set.
 *
 * @example leasehold({ jobs, use: [tracing] });
 */
export const tracing: Extension = {
  tracing: (variables, ports) => {
    const settings = tracingSettings(variables);
    return settings === undefined ? undefined : createTracing(settings, ports);
  },
};

/**
 * Exports spans by OTLP over HTTP. There is no global provider, timer or background queue: each request flushes its own spans
 * at its end.
 */
export function createTracing(settings: TracingSettings, ports: TracingPorts): Tracing {
  const ended: ReadableSpan[] = [];
  const processor: SpanProcessor = {
    onStart: () => undefined,
    onEnd: (span) => {
      if (ended.length < MAX_BUFFERED_SPANS) ended.push(span);
    },
    forceFlush: async () => undefined,
    shutdown: async () => undefined,
  };
  const provider = new TracerProvider({
    resource: resourceFromAttributes({ 'service.name': settings.serviceName }),
    sampler: new ParentBasedSampler({
      root:
        settings.ratio === 1 ? new AlwaysOnSampler() : new TraceIdRatioBasedSampler(settings.ratio),
    }),
    idGenerator: {
      generateTraceId: () => hex(ports.random, 16),
      generateSpanId: () => hex(ports.random, 8),
    },
    spanProcessors: [processor],
  });
  return {
    tracer: openTelemetryTracer(provider.getTracer('leasehold'), ports.clock),
    flush: async () => {
      const spans = ended.splice(0);
      if (spans.length > 0) await send(settings, ports, spans);
    },
  };
}

async function send(
  { url, headers }: TracingSettings,
  { timer, log, fetch }: TracingPorts,
  spans: ReadableSpan[],
): Promise<void> {
  const sent = await waitAtMost(timer, SPAN_EXPORT_TIMEOUT_MS, async (signal) => {
    const body = JsonTraceSerializer.serializeRequest(spans);
    const request = new Request(url, {
      method: 'POST',
      headers: {
        ...Object.fromEntries(headers.map(([name, value]) => [name, value.reveal()])),
        'content-type': 'application/json',
      },
      body: new TextDecoder().decode(body),
      // Do not follow redirects: they would send the keys to another host.
      redirect: 'manual',
      signal,
    });
    const response = await fetch(request);
    await response.body?.cancel();
    return response.status;
  });
  if (sent.kind === 'value' && isSuccessStatus(sent.value)) return;
  log.warn('spans_dropped', {
    spans: spans.length,
    ...(sent.kind === 'value' ? { reason: 'rejected', status: sent.value } : waitFields(sent)),
  });
}

function hex(random: Random, bytes: number): string {
  return Array.from({ length: bytes }, () =>
    Math.floor(random.next() * 256)
      .toString(16)
      .padStart(2, '0'),
  ).join('');
}

/** Where and how spans are sent. */
type TracingSettings = NonNullable<ReturnType<typeof tracingSettings>>;

const URL_RULE =
  'must be an https:// URL without user, query and fragment (http:// only if no headers are set)';
const HEADERS_RULE = 'must be name=value pairs, separated by commas, with percent-encoded values';
const RATIO_RULE = 'must be a number from 0 to 1';

/** OpenTelemetry defines the names of these variables. */
const SETTINGS = {
  endpoint: ['OTEL_EXPORTER_OTLP_ENDPOINT', textSetting(isTarget, URL_RULE).optional()],
  /** Headers of each request, usually the API key of a vendor. */
  headers: [
    'OTEL_EXPORTER_OTLP_HEADERS',
    textSetting((text) => !headerPairs(text).includes(undefined), HEADERS_RULE)
      .transform((text) => headerPairs(text).filter((pair) => pair !== undefined))
      .default([]),
  ],
  serviceName: [
    'OTEL_SERVICE_NAME',
    textSetting((text) => text.length <= 200, 'must be 1 to 200 characters').default('leasehold'),
  ],
  /** Share of the traces started here that is recorded. For other traces, the caller has decided. */
  ratio: [
    'OTEL_TRACES_SAMPLER_ARG',
    numberSetting((text) => /^(0(\.\d+)?|1(\.0+)?)$/.test(text), RATIO_RULE).default(1),
  ],
} as const;

/**
 * Reads the settings from the platform's variables.
 *
 * @returns undefined if no endpoint is set: tracing is off
 * @throws {LeaseholdError} `config_invalid` with all invalid settings
 */
export function tracingSettings(variables: Variables) {
  const { endpoint, ...others } = parseSettings(variables, SETTINGS);
  if (endpoint === undefined) return undefined;
  const url = new URL(`${endpoint.replace(/\/+$/, '')}/v1/traces`);
  if (others.headers.length > 0 && url.protocol === 'http:') {
    throw configError([{ path: SETTINGS.endpoint[0], message: URL_RULE }]);
  }
  return { ...others, url };
}

function isTarget(text: string): boolean {
  const url = plainUrl(text);
  return url !== undefined && url.search === '' && /^https?:$/.test(url.protocol);
}

/** Gives undefined for each part that is not a valid pair. */
function headerPairs(text: string): readonly (readonly [string, Secret] | undefined)[] {
  return text.split(',').map((part) => {
    const [, name, value] = /^\s*([A-Za-z0-9!#$%&'*+.^_`|~-]+)\s*=\s*(.*?)\s*$/.exec(part) ?? [];
    if (name === undefined || value === undefined) return undefined;
    const decoded = percentDecode(value) ?? '';
    return /^[\x20-\x7e]+$/.test(decoded) ? [name, new Secret(decoded)] : undefined;
  });
}
