/** `leasehold/inbox`: receives events from other services, and makes sure that each is applied only once. */
export { processInOrder, processOnce, receiveSignedEvent } from '../inbox.ts';
export type { ReceivedOutcome, WithJobs } from '../inbox.ts';
export type { OrderedOutcome } from '../../shared/inbox/inbox.ts';
export type { ProcessOutcome } from '../../shared/inbox/inbox.ts';
export { isOrdered, readCloudEvent } from '../../shared/inbox/receive.ts';
export type {
  CloudEventMessage,
  ReadOutcome,
  ReceivedEvent,
  SignedEventOutcome,
} from '../../shared/inbox/receive.ts';
export type {
  DeliveredEvent,
  InboxPolicy,
  OrderedEvent,
  Receipt,
} from '../../shared/inbox/inbox.ts';
export type { SignatureFault } from '../../shared/lib/webhook.ts';
