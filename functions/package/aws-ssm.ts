/** `leasehold/aws-ssm`: loads a Lambda function's secrets from Systems Manager. */
export { ssm } from '../platforms/aws/extensions/ssm.ts';
export type { LambdaExtension } from '../platforms/aws/settings.ts';
