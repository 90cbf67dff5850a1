/** The variables that only Lambda has, and the secrets that one of them names. */
import process from 'node:process';

import { LeaseholdError } from '../../../shared/lib/errors.ts';
import { configError, parseSettings, textSetting } from '../../../shared/lib/settings.ts';
import { missingExtension } from '../../extension.ts';
import type { Extension } from '../../extension.ts';

export type Variables = Readonly<Record<string, string | undefined>>;

export interface LambdaSettings {
  /** The function whose handler is `work`. */
  readonly workerFunction: string;
  /** Whether that function has `RecursiveLoop: Allow`. */
  readonly allowsLoops: boolean;
  /** How many functions the account may run at once. Infinity: it is not known. */
  readonly quota: number;
  /** Asks Scheduler for a wake-up at a whole second. Undefined: only the regular schedule wakes the function. */
  readonly schedule: ((time: number) => Promise<void>) | undefined;
  /** All variables of the function, with the secrets. */
  readonly env: Variables;
}

/** An optional part that serves one of these settings. Each needs its own client of AWS, so each has its own sub-path. */
export interface LambdaExtension extends Extension {
  /** @internal Reads names and values like those of environment variables. Undefined: it is for another store. */
  readonly secrets?: (ref: SecretsRef) => Promise<Variables> | undefined;
  /** @internal */
  readonly createSchedule?: (target: WakeTarget, time: number) => Promise<void>;
}

/** Where the secrets of a deployment are stored. */
type SecretsRef =
  /** One secret in Secrets Manager. Its value is a JSON object with names and values of variables. */
  | { readonly store: 'secretsmanager'; readonly id: string }
  /** Parameters in Systems Manager, directly under a path. Each one is named after its variable. */
  | { readonly store: 'ssm'; readonly path: string };

export interface WakeTarget {
  readonly group: string;
  readonly functionArn: string;
  /** The role with which Scheduler invokes the function. */
  readonly roleArn: string;
  /** A standard queue for wake-ups that could not be delivered. */
  readonly deadLetterArn: string | undefined;
}

const matching = (pattern: RegExp, rule: string) => textSetting(pattern, rule).optional();
const arn = matching(/^arn:[^:]+:[a-z0-9-]+:/, 'must be an ARN');

const SETTINGS = {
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
  group: [
    'LEASEHOLD_WAKE_SCHEDULE_GROUP',
    matching(/^[\w.-]{1,64}$/, 'must be the name of a schedule group'),
  ],
  roleArn: ['LEASEHOLD_WAKE_ROLE_ARN', arn],
  deadLetterArn: ['LEASEHOLD_WAKE_DEAD_LETTER_ARN', arn],
} as const;

export const LAMBDA_SETTING_NAMES = Object.values(SETTINGS).map(([name]) => name);

/** @throws {LeaseholdError} `config_invalid` with all invalid settings, by name. It contains no secret */
export async function readSettings(
  use: readonly LambdaExtension[],
  env: Variables = process.env,
): Promise<LambdaSettings> {
  // An empty variable counts as not set, so it does not replace a value from the secrets.
  const variables = Object.fromEntries(Object.entries(env).filter(([, value]) => value !== ''));
  const values = parseSettings(variables, SETTINGS);
  // Lambda sets the second one, so it is only missing elsewhere.
  const workerFunction = values.workerFunction ?? variables['AWS_LAMBDA_FUNCTION_NAME'];
  if (workerFunction === undefined) {
    const message = 'is not set. Set it to the name of the function whose handler is `work`';
    throw configError([{ path: 'LEASEHOLD_WORKER_FUNCTION', message }]);
  }
  const { secrets, group, roleArn, deadLetterArn } = values;
  const createSchedule = use.find((part) => part.createSchedule)?.createSchedule;
  // A clock that lacks a part fails only when it is needed. So the app can still save jobs.
  const schedule = async (time: number): Promise<void> => {
    const path = `LEASEHOLD_WAKE_${group === undefined ? 'SCHEDULE_GROUP' : 'ROLE_ARN'}`;
    if (group === undefined || roleArn === undefined) {
      throw configError([{ path, message: 'is not set, but EventBridge Scheduler needs it' }]);
    }
    if (createSchedule === undefined) throw missingExtension(path, 'scheduler', 'aws-scheduler');
    const [, partition, , , account] = roleArn.split(':');
    const prefix = `arn:${partition}:lambda:${variables['AWS_REGION']}:${account}:function:`;
    const functionArn = (workerFunction.startsWith('arn:') ? '' : prefix) + workerFunction;
    await createSchedule({ group, functionArn, roleArn, deadLetterArn }, time);
  };
  return {
    workerFunction,
    allowsLoops: values.recursiveLoop === 'Allow',
    quota: Number(values.quota ?? Infinity),
    schedule: (group ?? roleArn ?? createSchedule) === undefined ? undefined : schedule,
    env: { ...(secrets === undefined ? {} : await readSecrets(secrets, use)), ...variables },
  };
}

async function readSecrets(text: string, use: readonly LambdaExtension[]): Promise<Variables> {
  const name = text.slice(text.indexOf(':') + 1);
  const ref: SecretsRef = text.startsWith('ssm:')
    ? { store: 'ssm', path: name }
    : { store: 'secretsmanager', id: name };
  const path = 'LEASEHOLD_SECRETS';
  try {
    for (const { secrets } of use) {
      const found = await secrets?.(ref);
      if (found !== undefined) return found;
    }
  } catch (error) {
    if (error instanceof LeaseholdError) throw error;
    // Only the name, such as AccessDeniedException, because the text may contain the account number.
    const reason = error instanceof Error ? error.name : 'unknown';
    throw configError([{ path, message: `cannot be read: ${reason}` }]);
  }
  throw ref.store === 'ssm'
    ? missingExtension(path, 'ssm', 'aws-ssm')
    : missingExtension(path, 'secretsManager', 'aws-secrets-manager');
}
