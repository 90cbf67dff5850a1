import { METRICS_API } from '../../shared/api/metrics.ts';
import type { Extension } from '../app/extension.ts';
import { toRoutes } from '../http/operations.ts';

/**
 * Serves queue metrics for Prometheus and compatible systems, at `/metrics` next to the API.
 *
 * @example leasehold({ jobs, use: [metrics] });
 */
export const metrics: Extension = { routes: toRoutes(METRICS_API) };
