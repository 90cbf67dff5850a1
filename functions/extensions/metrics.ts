import { METRICS_API } from '../../shared/api/metrics.ts';
import type { Extension } from '../app/extension.ts';
import { toRoutes } from '../http/operations.ts';

/**
 * Shows the numbers of your queues to Prometheus and compatible systems, at `/metrics` beside the API.
 *
 * @example leasehold({ jobs, use: [metrics] });
 */
export const metrics: Extension = { routes: toRoutes(METRICS_API) };
