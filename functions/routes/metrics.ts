import { METRICS_API } from '../../shared/api/extensions.ts';
import { prometheusText, PROMETHEUS_MEDIA_TYPE } from '../../shared/metrics/prometheus-text.ts';
import { samplesOf } from '../../shared/metrics/samples.ts';
import type { Extension } from '../extension.ts';
import { implement } from '../implement.ts';

const routes = implement(METRICS_API, {
  readMetrics: async ({ fresh }, { metrics, clock }) => {
    const read = await metrics.read({ fresh: fresh !== undefined });
    return new Response(prometheusText(samplesOf(read, clock.now())), {
      headers: { 'content-type': PROMETHEUS_MEDIA_TYPE },
    });
  },
});

/**
 * Shows the numbers of your queues to Prometheus and compatible systems, at `/metrics` beside the API.
 *
 * @example leasehold({ jobs, use: [metrics] });
 */
export const metrics: Extension = { routes };
