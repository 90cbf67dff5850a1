import { GetSecretValueCommand, SecretsManagerClient } from '@aws-sdk/client-secrets-manager';
import * as z from 'zod';

import { settingError } from '../../../../shared/lib/settings.ts';
import { CLIENT_OPTIONS } from '../sdk.ts';
import type { LambdaExtension } from '../settings.ts';

/**
 * Reads variables from one secret in Secrets Manager, if `LEASEHOLD_SECRETS` is `secretsmanager:<ARN>`. The secret is a JSON
 * object with text values. Install `@aws-sdk/client-secrets-manager`.
 *
 * @example leasehold({ jobs, use: [secretsManager] });
 */
export const secretsManager: LambdaExtension = { secrets: { secretsmanager: readSecret } };

async function readSecret(id: string): Promise<Record<string, string>> {
  const client = new SecretsManagerClient(CLIENT_OPTIONS);
  const { SecretString: text } = await client.send(new GetSecretValueCommand({ SecretId: id }));
  try {
    return z.record(z.string(), z.string()).parse(JSON.parse(text ?? ''));
  } catch {
    // The parser's own error could quote the secret.
    const message = 'refers to a secret whose value is not a JSON object with string values';
    throw settingError('LEASEHOLD_SECRETS', message);
  }
}
