/** `leasehold/metrics`: queue metrics for Prometheus. */
export { metrics } from '../extensions/metrics.ts';
