/** A Worker with a tenant and a provider of its own. It prints each span when a middleware flushes it. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { propagation, trace } from '@opentelemetry/api';
import { W3CTraceContextPropagator } from '@opentelemetry/core';
import { TracerProvider } from '@opentelemetry/sdk-trace';

import { leasehold } from '../../../../functions/package/cloudflare.ts';
import { defineJob } from '../../../../functions/package/index.ts';
import type { Middleware } from '../../../../functions/package/index.ts';
import { tracing } from '../../../../functions/package/tracing.ts';

export { LeaseholdTimer } from '../../../../functions/package/cloudflare.ts';

const ended: string[] = [];
const provider = new TracerProvider({
  spanProcessors: [
    {
      onStart: () => undefined,
      onEnd: (span) => void ended.push(`span: ${span.name} in ${span.spanContext().traceId}`),
      forceFlush: async () => {
        // oxlint-disable-next-line no-console -- the test reads the Worker's log
        for (const line of ended.splice(0)) console.log(line);
      },
      shutdown: async () => undefined,
    },
  ],
});
trace.setGlobalTracerProvider(provider);
propagation.setGlobalPropagator(new W3CTraceContextPropagator());

const flush: Middleware = {
  run: async (_job, _ctx, next) => {
    try {
      await next();
    } finally {
      await provider.forceFlush();
    }
  },
};
const tenant = new AsyncLocalStorage<unknown>();
const tenants: Middleware = {
  enqueue: (job, next) => {
    job.headers['tenant'] = String(tenant.getStore());
    return next();
  },
  run: (job, _ctx, next) => tenant.run(job.headers['tenant'], next),
};
const whoAmI = defineJob({ type: 'who', run: () => tenant.getStore() });
const jobs = leasehold({ jobs: [whoAmI], use: [flush, tracing, tenants] });

export default jobs.worker({
  fetch: async ({ url }: Request) =>
    Response.json(await tenant.run(new URL(url).pathname, () => jobs.enqueue(whoAmI))),
});
