/** Chooses the variables of a local function, and with them what it can reach on AWS. */
import { devNull, homedir } from 'node:os';
import { join } from 'node:path';

import { isLoopback } from '../../../shared/lib/http.ts';
import { parseEnvFile } from '../env-file.ts';
import type { Variables } from '../env-file.ts';
import { readText } from '../text-files.ts';
import { REGION } from './template.ts';
import type { SamFunction } from './template.ts';

export const ENV_FILES = ['.env', '.env.local'];
/** How many jobs run at a time. */
export const MAX_WORKERS = 4;
/** Leasehold gives its workers 40 % of the account's quota. */
const QUOTA = String(MAX_WORKERS / 0.4);
/** What a function gets without declaring it. */
const PASSED = /^(?:PATH|SystemRoot|LEASEHOLD_(?:DEV|DEV_TOKEN|URL))$/i;
/** What a function never gets, because it would act as a deployment, or as the developer. */
const WITHHELD =
  /^(?:LEASEHOLD_SECRETS|NODE_ENV|NODE_OPTIONS|AWS_(?:ENDPOINT_URL|ACCESS_KEY|SECRET_|SESSION_|SECURITY_|PROFILE|DEFAULT_PROFILE|ROLE_|WEB_IDENTITY_|CONTAINER_|BEARER_|USE_(?:FIPS|DUALSTACK)_).*)$/;

export interface Surroundings {
  readonly shell: Variables;
  /** The variables in the app's env files. */
  readonly inFiles: Variables;
  /** The variables that select the AWS profile, if the user named one. */
  readonly profile: Variables | undefined;
  /** The URL of our imitation of AWS. */
  readonly endpoint: string;
}

export function readEnvFiles(folder: string, shell: Variables): Variables {
  return parseEnvFile(ENV_FILES.map((name) => readText(join(folder, name))).join('\n'), shell);
}

/**
 * A function sees only the variables that the template gives it, so a missing one fails here as it
 * would on AWS. The shell and the env files can change their values.
 */
export function toEnvironment(
  { name, folder, handler, memoryMb, variables }: SamFunction,
  { shell, inFiles, profile, endpoint }: Surroundings,
): Variables {
  const outside = { ...inFiles, ...shell };
  // The env files stand in for the secrets that AWS would supply.
  const secrets = 'LEASEHOLD_SECRETS' in variables ? ['DATABASE_URL', ...Object.keys(inFiles)] : [];
  const passed = Object.keys(outside).filter((one) => PASSED.test(one));
  const own = [...Object.keys(variables), ...secrets, ...passed]
    .filter((one) => !WITHHELD.test(one))
    .map((one) => [one, outside[one] ?? variables[one]] as const);
  const localServices = Object.entries(outside).filter(
    ([one, url = '']) =>
      one.startsWith('AWS_ENDPOINT_URL_') && isLoopback(URL.parse(url)?.hostname ?? ''),
  );
  const worker = variables['LEASEHOLD_WORKER_FUNCTION'];
  const region = profile?.['AWS_REGION'] ?? REGION;
  return {
    ...Object.fromEntries([...own, ...localServices].filter(([, value]) => value !== undefined)),
    ...(worker && { LEASEHOLD_WORKER_FUNCTION: worker }), // the shell may name a deployed one
    LEASEHOLD_ENVIRONMENT: 'development',
    LEASEHOLD_ACCOUNT_CONCURRENCY: QUOTA,
    _HANDLER: handler,
    LAMBDA_TASK_ROOT: folder,
    AWS_LAMBDA_FUNCTION_NAME: name,
    AWS_LAMBDA_FUNCTION_VERSION: '$LATEST',
    AWS_LAMBDA_FUNCTION_MEMORY_SIZE: memoryMb,
    ...(profile ?? {
      AWS_ENDPOINT_URL: endpoint,
      AWS_ACCESS_KEY_ID: 'local',
      AWS_SECRET_ACCESS_KEY: 'local',
      AWS_CONFIG_FILE: devNull,
      AWS_SHARED_CREDENTIALS_FILE: devNull,
    }),
    AWS_REGION: region,
    AWS_DEFAULT_REGION: region,
    AWS_ENDPOINT_URL_LAMBDA: endpoint,
    AWS_ENDPOINT_URL_SCHEDULER: endpoint,
    // These variables override a profile's settings, which could send the two services to AWS.
    AWS_IGNORE_CONFIGURED_ENDPOINT_URLS: 'false',
    AWS_EC2_METADATA_DISABLED: 'true',
  };
}

/**
 * Returns the variables with which the AWS SDK uses a profile.
 *
 * @throws if the profile doesn't exist
 */
export function selectProfile(name: string, shell: Variables): Variables {
  const home = shell['HOME'] ?? homedir();
  const config = shell['AWS_CONFIG_FILE'] ?? join(home, '.aws/config');
  const credentials = shell['AWS_SHARED_CREDENTIALS_FILE'] ?? join(home, '.aws/credentials');
  const sections = [config, credentials]
    .flatMap((file) => readText(file).split(/^\s*(?=\[)/m))
    .filter((text) => /^\[\s*(?:profile\s+)?"?(.*?)"?\s*\]/.exec(text)?.[1] === name);
  if (sections.length === 0)
    throw new Error(`There is no AWS profile "${name}" in ${config} or ${credentials}.`);
  const region = /^region\s*=\s*([\w-]+)/m.exec(sections.join('\n'))?.[1];
  return {
    HOME: home,
    AWS_PROFILE: name,
    AWS_CONFIG_FILE: config,
    AWS_SHARED_CREDENTIALS_FILE: credentials,
    AWS_REGION: shell['AWS_REGION'] ?? region ?? shell['AWS_DEFAULT_REGION'],
  };
}
