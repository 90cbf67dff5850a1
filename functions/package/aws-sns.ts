/** `leasehold/aws-sns`: publishes outbox events to an SNS topic. */
export { sns } from '../platforms/aws/extensions/sns.ts';
export type { SnsOptions } from '../platforms/aws/extensions/sns.ts';
