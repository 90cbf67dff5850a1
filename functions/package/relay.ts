/** `leasehold/relay`: publishes outbox events over HTTP or through change data capture. */
export { changeDataCapture, relay } from '../extensions/relay.ts';
export type { RelayOptions } from '../extensions/relay.ts';
export type { HttpFormat } from '../../shared/outbox/publish.ts';
