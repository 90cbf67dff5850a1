/** `leasehold/aws-eventbridge`: events of the outbox to an EventBridge bus. */
export { eventBridge } from '../platforms/aws/extensions/eventbridge.ts';
export type { EventBridgeOptions } from '../platforms/aws/extensions/eventbridge.ts';
