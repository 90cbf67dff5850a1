/** Reads the Lambda-specific environment variables, and the secrets that `LEASEHOLD_SECRETS` points to. */
import process from 'node:process';

import { isLoginRejected } from '../../../shared/database/errors.ts';
import { errorFields, LeaseholdError } from '../../../shared/lib/errors.ts';
import type { Logger, Sql } from '../../../shared/lib/ports.ts';
import { settingError, parseSettings, textSetting } from '../../../shared/lib/settings.ts';
import type { Extension } from '../../app/extension.ts';

export type Variables = Readonly<Record<string, string | undefined>>;

/** What a schedule's event says besides its time. */
export interface WakeFields {
  readonly app: string | undefined;
  readonly alias: string | undefined;
}

type Schedule = (time: number, fields: WakeFields) => Promise<void>;

export interface LambdaSettings {
  /** The name or ARN of the Lambda function with the `work` handler. */
  readonly workerFunction: string;
  /** False if `LEASEHOLD_WORKER_FUNCTION` is unset, in which case `workerFunction` is the current function. */
  readonly hasWorkerVariable: boolean;
  /** True if the worker function is configured with `RecursiveLoop: Allow`. */
  readonly allowsLoops: boolean;
  /** The account's Lambda concurrency quota, or Infinity if it is unknown. */
  readonly quota: number;
  /**
   * Schedules a one-time wake-up with EventBridge Scheduler, at a whole second. If this field is undefined, delayed jobs have to
   * wait for the next recurring invocation.
   */
  readonly schedule: Schedule | undefined;
  /** The function's environment variables, merged with its secrets. */
  readonly env: Variables;
  /** Reloads the secrets into `env`, and returns true if any of them changed. Undefined if no secrets are configured. */
  readonly reloadSecrets?: (() => Promise<boolean>) | undefined;
}

/** An extension for Lambda. Each one has its own entry point, because each needs a different AWS client. */
export interface LambdaExtension extends Extension {
  /**
   * @internal Secret loaders, keyed by the store prefix in `LEASEHOLD_SECRETS`. A loader receives the secret name or path that
   * follows the prefix.
   */
  readonly secrets?: { readonly [store: string]: (name: string) => Promise<Variables> };
  /** @internal Creates the function that schedules wake-ups. May throw `config_invalid`. */
  readonly createScheduler?: (env: Variables, workerFunction: string) => Schedule | undefined;
}

const matching = (pattern: RegExp, rule: string) => textSetting(pattern, rule).optional();

export const LAMBDA_SETTINGS = {
  secrets: [
    'LEASEHOLD_SECRETS',
    matching(
      /^(?:secretsmanager:\S|ssm:\/)\S{0,511}$/,
      'must be "secretsmanager:" followed by the name or ARN of a secret, or "ssm:" followed by a path that begins with a slash',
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

/** @throws {LeaseholdError} `config_invalid`, listing every invalid setting by name. The error never contains secrets. */
export async function readSettings(
  use: readonly LambdaExtension[],
  env: Variables = process.env,
): Promise<LambdaSettings> {
  // Treat empty variables as unset, so that they don't override values from the secrets.
  const variables = Object.fromEntries(Object.entries(env).filter(([, value]) => value !== ''));
  const values = parseSettings(variables, LAMBDA_SETTINGS);
  // Lambda always sets `AWS_LAMBDA_FUNCTION_NAME`, so the result can only be undefined outside Lambda.
  const workerFunction = values.workerFunction ?? variables['AWS_LAMBDA_FUNCTION_NAME'];
  if (workerFunction === undefined) {
    const message =
      'is not set. Set it to the name of the function whose handler is `work`. To run your functions on this machine, use `npx leasehold dev -- leasehold sam`. In a unit test, use `leasehold/testing`. In a script, pass the same name and jobs to leasehold() from `leasehold/node`';
    throw settingError('LEASEHOLD_WORKER_FUNCTION', message);
  }
  const { secrets } = values;
  const withSecrets = { ...variables };
  const reloadSecrets =
    secrets === undefined
      ? undefined
      : async (): Promise<boolean> => {
          const fresh = { ...(await readSecrets(secrets, use)), ...variables };
          const hasChanged = Object.keys(fresh).some((name) => fresh[name] !== withSecrets[name]);
          Object.assign(withSecrets, fresh);
          return hasChanged;
        };
  await reloadSecrets?.();
  const createScheduler = use.find((part) => part.createScheduler)?.createScheduler;
  return {
    workerFunction,
    hasWorkerVariable: values.workerFunction !== undefined,
    allowsLoops: values.recursiveLoop === 'Allow',
    quota: Number(values.quota ?? Infinity),
    schedule: createScheduler?.(withSecrets, workerFunction),
    env: withSecrets,
    reloadSecrets,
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
    // Report only the error's name, such as AccessDeniedException, because its message may contain the account number.
    const reason = error instanceof Error ? error.name : 'unknown';
    throw settingError(path, `cannot be read: ${reason}`);
  }
  const [part, subPath] =
    store === 'ssm' ? ['ssm', 'aws-ssm'] : ['secretsManager', 'aws-secrets-manager'];
  const message = `needs this option of leasehold(): use: [${part}], with ${part} from 'leasehold/${subPath}'`;
  throw settingError(path, message);
}

/**
 * Opens the database and handles password rotation, which can happen while a function is warm. If a login is rejected, we reload
 * the secrets and reconnect if they changed. The statement is then retried, which is safe because it never ran.
 */
export async function followRotation(
  { reloadSecrets }: LambdaSettings,
  log: Logger,
  open: () => Promise<Sql>,
): Promise<Sql> {
  let current = await open();
  if (reloadSecrets === undefined) return current;
  /** The reload in progress, so that statements that fail concurrently reload the secrets only once. */
  let reopening: Promise<void> | undefined;
  const reopen = async (): Promise<void> => {
    try {
      if (await reloadSecrets()) current = await open();
    } catch (error) {
      log.error('config_invalid', { setting: 'LEASEHOLD_SECRETS', ...errorFields(error) });
    } finally {
      reopening = undefined;
    }
  };
  return {
    query: async (...statement) => {
      const used = current;
      try {
        return await used.query(...statement);
      } catch (error) {
        if (!isLoginRejected(error)) throw error;
        if (used === current) await (reopening ??= reopen());
        if (used === current) throw error;
        return await current.query(...statement);
      }
    },
  };
}
