import { paginateGetParametersByPath, SSMClient } from '@aws-sdk/client-ssm';

import { CLIENT_OPTIONS } from '../sdk.ts';
import type { LambdaExtension } from '../settings.ts';

/**
 * Loads environment variables from the Systems Manager parameters under a path when `LEASEHOLD_SECRETS` is `ssm:/path`. Requires
 * the package `@aws-sdk/client-ssm`.
 *
 * @example leasehold({ jobs, use: [ssm] });
 */
export const ssm: LambdaExtension = { secrets: { ssm: readParameters } };

async function readParameters(path: string): Promise<Record<string, string>> {
  const client = new SSMClient(CLIENT_OPTIONS);
  const found: Record<string, string> = {};
  const pages = paginateGetParametersByPath({ client }, { Path: path, WithDecryption: true });
  for await (const page of pages) {
    for (const { Name: name, Value: value } of page.Parameters ?? []) {
      if (name !== undefined && value !== undefined) {
        found[name.slice(name.lastIndexOf('/') + 1)] = value;
      }
    }
  }
  return found;
}
