/** Reads the variables of a command, and finds the database and the secret among them. */
import { join } from 'node:path';

import { MIN_AUTH_SECRET_BYTES } from '../../shared/lib/limits.ts';
import { chooseDatabase } from '../dev/app-database.ts';
import { parseEnvFile } from '../dev/env-file.ts';
import type { Variables } from '../dev/env-file.ts';
import { findRunningDev, readJsonFile, ROOT } from '../dev/state-folder.ts';
import { usageError } from './errors.ts';
import { readUtf8 } from './input.ts';
import type { Terminal } from './terminal.ts';

export interface Settings {
  /** The shell's variables, overridden by those of the file. */
  readonly variables: Variables;
  /** The variables of `--env-file` alone. */
  readonly inFile: Variables;
}

/** The part of a command's context that this file needs. */
interface Command {
  readonly settings: Settings;
  readonly terminal: Terminal;
  readonly note: (text: string) => void;
}

/** @throws {CliError} if the file cannot be read */
export function readSettings(
  { env, folder }: Pick<Terminal, 'env' | 'folder'>,
  envFile: string | undefined,
): Settings {
  const inFile = envFile === undefined ? {} : parseEnvFile(readUtf8(folder, envFile), env);
  return { variables: { ...env, ...inFile }, inFile };
}

/**
 * Returns `DATABASE_URL`. Without it, returns the variable that `dev` would take for the app's
 * database, such as `POSTGRES_URL`.
 */
export function findDatabase({ variables, inFile }: Settings) {
  const url = variables['DATABASE_URL'];
  if (url) return { name: 'DATABASE_URL', url };
  return chooseDatabase(inFile, variables);
}

/**
 * Returns the connection string for a command that can't work without one.
 *
 * @param fallback used if no variable has a database
 * @throws {CliError} if there is none, or it isn't a Postgres URL
 */
export function getDatabaseUrl(cli: Command, command: string, fallback?: string): string {
  const { name, url } = findDatabase(cli.settings) ?? { name: '"leasehold dev"', url: fallback };
  if (!url) {
    throw usageError(
      `DATABASE_URL is not set. Set it to your database connection string, or pass a file that sets it: leasehold ${command} --env-file .env`,
    );
  }
  if (!/^postgres(ql)?:\/\//.test(url))
    throw usageError(`${name} must start with postgres:// or postgresql://.`);
  if (name !== 'DATABASE_URL') cli.note(`Using the database of ${name}.`);
  return url;
}

/**
 * Returns the secret for signing bearer tokens: `LEASEHOLD_AUTH_SECRET`, or else the secret of a
 * running `leasehold dev`, or of `npm start` in this checkout.
 *
 * @throws {CliError} if there is no secret or it is too short
 */
export function getSigningSecret({ settings, terminal, note }: Command): string {
  const stated = settings.variables['LEASEHOLD_AUTH_SECRET'];
  const dev = stated ? undefined : findRunningDev(terminal.folder);
  if (dev) note(`LEASEHOLD_AUTH_SECRET is not set, so this token only works at ${dev.url}.`);
  const secret = stated || dev?.token || readLocalSecret();
  if (secret === undefined) {
    throw usageError(
      'LEASEHOLD_AUTH_SECRET is not set. Set it to the same value here and in your app. To create one: openssl rand -hex 32',
    );
  }
  if (Buffer.byteLength(secret) < MIN_AUTH_SECRET_BYTES) {
    throw usageError(`LEASEHOLD_AUTH_SECRET must be at least ${MIN_AUTH_SECRET_BYTES} bytes.`);
  }
  return secret;
}

/** Returns the secret that `npm start` has generated in this checkout. */
export function readLocalSecret(): string | undefined {
  const stored = readJsonFile<{ authSecret?: unknown }>(join(ROOT, '.leasehold/secrets.json'));
  return typeof stored?.authSecret === 'string' ? stored.authSecret : undefined;
}
