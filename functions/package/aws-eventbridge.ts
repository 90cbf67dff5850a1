/** `leasehold/aws-eventbridge`: publishes outbox events to an EventBridge bus. */
export { eventBridge } from '../platforms/aws/extensions/eventbridge.ts';
export type { EventBridgeOptions } from '../platforms/aws/extensions/eventbridge.ts';
