import { GetSecretValueCommand, SecretsManagerClient } from '@aws-sdk/client-secrets-manager';
import * as z from 'zod';

import { settingError } from '../../../../shared/lib/settings.ts';
import { CLIENT_OPTIONS } from '../sdk.ts';
import type { LambdaExtension } from '../settings.ts';

/**
 * Loads environment variables from a Secrets Manager secret when `LEASEHOLD_SECRETS` is `secretsmanager:<ARN>`. The secret must
 * be a JSON object with string values. Requires the package `@aws-sdk/client-secrets-manager`.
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
    // Discard the parser's error, because its message could contain the secret.
    const message = 'refers to a secret whose value is not a JSON object with string values';
    throw settingError('LEASEHOLD_SECRETS', message);
  }
}
