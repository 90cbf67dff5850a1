/** `leasehold/tracing`: middleware that traces jobs with your app's OpenTelemetry setup. */
export { tracing } from '../extensions/tracing.ts';
