/** The variables that only Lambda has, and the secrets that one of them names. */
import process from 'node:process';

import { LeaseholdError } from '../../../shared/lib/errors.ts';
import { settingError, parseSettings, textSetting } from '../../../shared/lib/settings.ts';
import type { Extension } from '../../extension.ts';

export type Variables = Readonly<Record<string, string | undefined>>;

type Schedule = (time: number) => Promise<void>;

export interface LambdaSettings {
  /** The function whose handler is `work`. */
  readonly workerFunction: string;
  /** Whether that function has `RecursiveLoop: Allow`. */
  readonly allowsLoops: boolean;
  /** How many functions the account may run at once. Infinity: it is not known. */
  readonly quota: number;
  /** Asks Scheduler for a wake-up at a whole second. Undefined: only the regular schedule wakes the function. */
  readonly schedule: Schedule | undefined;
  /** All variables of the function, with the secrets. */
  readonly env: Variables;
}

/** An optional part for Lambda. Each needs its own client of AWS, so each has its own sub-path. */
export interface LambdaExtension extends Extension {
  /** @internal Reads variables from the secret or the path that `LEASEHOLD_SECRETS` names after this store's prefix. */
  readonly secrets?: { readonly [store: string]: (name: string) => Promise<Variables> };
  /** @internal It may throw `config_invalid`. */
  readonly createScheduler?: (env: Variables, workerFunction: string) => Schedule | undefined;
}

const matching = (pattern: RegExp, rule: string) => textSetting(pattern, rule).optional();

export const LAMBDA_SETTINGS = {
  secrets: [
    'LEASEHOLD_SECRETS',
    matching(
      /^(?:secretsmanager:\S|ssm:\/)\S{0,511}$/,
      'must be "secretsmanager:" and the name or ARN of a secret, or "ssm:" and a path that begins with a slash',
    ),
  ],
  workerFunction: [
    'LEASEHOLD_WORKER_FUNCTION',
    matching(/^[\w:-]{1,200}$/, 'must be the name or ARN of a function'),
  ],
  quota: [
    'LEASEHOLD_ACCOUNT_CONCURRENCY',
    matching(/^[1-9]\d{0,6}$/, 'must be a whole number above 0'),
  ],
  recursiveLoop: [
    'LEASEHOLD_RECURSIVE_LOOP',
    matching(/^(?:Allow|Terminate)$/, 'must be "Allow" or "Terminate"'),
  ],
} as const;

/** @throws {LeaseholdError} `config_invalid` with all invalid settings, by name. It contains no secret */
export async function readSettings(
  use: readonly LambdaExtension[],
  env: Variables = process.env,
): Promise<LambdaSettings> {
  // An empty variable counts as not set, so it does not replace a value from the secrets.
  const variables = Object.fromEntries(Object.entries(env).filter(([, value]) => value !== ''));
  const values = parseSettings(variables, LAMBDA_SETTINGS);
  // Lambda sets the second one, so it is only missing elsewhere.
  const workerFunction = values.workerFunction ?? variables['AWS_LAMBDA_FUNCTION_NAME'];
  if (workerFunction === undefined) {
    const message = 'is not set. Set it to the name of the function whose handler is `work`';
    throw settingError('LEASEHOLD_WORKER_FUNCTION', message);
  }
  const secrets = values.secrets === undefined ? {} : await readSecrets(values.secrets, use);
  const withSecrets = { ...secrets, ...variables };
  const createScheduler = use.find((part) => part.createScheduler)?.createScheduler;
  return {
    workerFunction,
    allowsLoops: values.recursiveLoop === 'Allow',
    quota: Number(values.quota ?? Infinity),
    schedule: createScheduler?.(withSecrets, workerFunction),
    env: withSecrets,
  };
}

async function readSecrets(text: string, use: readonly LambdaExtension[]): Promise<Variables> {
  const store = text.slice(0, text.indexOf(':'));
  const read = use.find((part) => part.secrets?.[store])?.secrets?.[store];
  const path = 'LEASEHOLD_SECRETS';
  try {
    if (read) return await read(text.slice(store.length + 1));
  } catch (error) {
    if (error instanceof LeaseholdError) throw error;
    // Only the name, such as AccessDeniedException, because the text may contain the account number.
    const reason = error instanceof Error ? error.name : 'unknown';
    throw settingError(path, `cannot be read: ${reason}`);
  }
  const [part, subPath] =
    store === 'ssm' ? ['ssm', 'aws-ssm'] : ['secretsManager', 'aws-secrets-manager'];
  const message = `needs this option of leasehold(): use: [${part}], with ${part} from 'leasehold/${subPath}'`;
  throw settingError(path, message);
}
