/** `leasehold/aws-secrets-manager`: secrets of a Lambda function from Secrets Manager. */
export { secretsManager } from '../platforms/aws/extensions/secrets-manager.ts';
export type { LambdaExtension } from '../platforms/aws/settings.ts';
