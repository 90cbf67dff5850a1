/** `leasehold/nats`: publishes events to NATS JetStream. */
export { nats } from '../extensions/nats.ts';
export type { NatsOptions } from '../extensions/nats.ts';
