/** `leasehold/tracing`: a middleware for the app's own OpenTelemetry. */
export { tracing } from '../extensions/tracing.ts';
