/** `leasehold/aws-ssm`: secrets of a Lambda function from Systems Manager. */
export { ssm } from '../platforms/aws/extensions/ssm.ts';
export type { LambdaExtension } from '../platforms/aws/settings.ts';
