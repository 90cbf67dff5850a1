import { METRICS_API } from '../../shared/metrics/api.ts';
import type { Extension } from '../extension.ts';
import { toRoutes } from '../http/operations.ts';

/**
 * Shows the numbers of your queues to Prometheus and compatible systems, at `/metrics` beside the API.
 *
 * @example leasehold({ jobs, use: [metrics] });
 */
export const metrics: Extension = { routes: toRoutes(METRICS_API) };
