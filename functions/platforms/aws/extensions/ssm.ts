import { paginateGetParametersByPath, SSMClient } from '@aws-sdk/client-ssm';

import { CLIENT_OPTIONS } from '../sdk.ts';
import type { LambdaExtension } from '../settings.ts';

/**
 * Reads variables from the parameters under a path in Systems Manager, if `LEASEHOLD_SECRETS` is `ssm:/path`. Install
 * `@aws-sdk/client-ssm`.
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
