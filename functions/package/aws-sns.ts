/** `leasehold/aws-sns`: events of the outbox to an SNS topic. */
export { sns } from '../platforms/aws/extensions/sns.ts';
export type { SnsOptions } from '../platforms/aws/extensions/sns.ts';
