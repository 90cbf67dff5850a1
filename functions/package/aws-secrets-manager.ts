/** `leasehold/aws-secrets-manager`: loads a Lambda function's secrets from Secrets Manager. */
export { secretsManager } from '../platforms/aws/extensions/secrets-manager.ts';
export type { LambdaExtension } from '../platforms/aws/settings.ts';
