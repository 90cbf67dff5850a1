/** The variables that only Lambda has, and the secrets that one of them names. */
import process from 'node:process';

import { isLoginRejected } from '../../../shared/database/errors.ts';
import { errorFields, LeaseholdError } from '../../../shared/lib/errors.ts';
import type { Logger, Sql } from '../../../shared/lib/ports.ts';
import { settingError, parseSettings, textSetting } from '../../../shared/lib/settings.ts';
import type { Extension } from '../../app/extension.ts';

export type Variables = Readonly<Record<string, string | undefined>>;

type Schedule = (time: number, app?: string) => Promise<void>;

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
  /** Reads the secrets into `env` again, and returns whether one has changed. Undefined: the function has none. */
  readonly reloadSecrets?: (() => Promise<boolean>) | undefined;
}

/** An optional part for Lambda. Each part needs a different AWS client, so each has its own entry point. */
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
    // Only the name, such as AccessDeniedException, because the text may contain the account number.
    const reason = error instanceof Error ? error.name : 'unknown';
    throw settingError(path, `cannot be read: ${reason}`);
  }
  const [part, subPath] =
    store === 'ssm' ? ['ssm', 'aws-ssm'] : ['secretsManager', 'aws-secrets-manager'];
  const message = `needs this option of leasehold(): use: [${part}], with ${part} from 'leasehold/${subPath}'`;
  throw settingError(path, message);
}

/**
 * Opens the database, and opens it anew when it rejects the login and the secrets have changed, because a warm function outlives
 * the rotation of a password. The rejected statement has not run, so it is sent again.
 */
export async function followRotation(
  { reloadSecrets }: LambdaSettings,
  log: Logger,
  open: () => Promise<Sql>,
): Promise<Sql> {
  let current = await open();
  if (reloadSecrets === undefined) return current;
  /** Statements that are rejected together share one read. */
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
