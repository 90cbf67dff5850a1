/** Where the command line finds the service, its token, and the variables of a deployment. */
import { existsSync, readFileSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { parseEnv } from 'node:util';

import { isLoopback, isSecureUrl } from '../../shared/lib/http.ts';
import { MIN_AUTH_SECRET_BYTES } from '../../shared/lib/limits.ts';
import { SCOPES } from '../../shared/lib/names.ts';
import { localToken } from '../dev/secrets.ts';
import { readDevToken, readJsonFile, ROOT } from '../dev/state-folder.ts';
import { errorCode, usageError } from './errors.ts';
import type { Terminal } from './terminal.ts';

export interface ConnectionOptions {
  readonly url?: string;
  readonly tokenFile?: string;
}

export interface Connection {
  readonly url: string;
  /** Undefined: the app is on this machine, and no token was found. Its `access` may still let the request in. */
  readonly token: (() => Promise<string>) | undefined;
  /** Whether this is the service that `npm start` runs in this checkout. */
  readonly isLocal: boolean;
  /** Whether the token is the one of `leasehold dev`, which is no JWT. */
  readonly isDev?: boolean;
}

/**
 * Finds the service and a token. They come from the options, or from `LEASEHOLD_URL` and `LEASEHOLD_TOKEN`. In a checkout of
 * Leasehold, the default is the service that `npm start` runs there, and its secret signs a new token.
 *
 * @throws {CliError} that says what to set
 */
export function findConnection(terminal: Terminal, options: ConnectionOptions): Connection {
  const { env } = terminal;
  const local = localService();
  const value = options.url ?? (env['LEASEHOLD_URL'] || undefined);
  const url = value === undefined ? local?.url : checkedUrl(value);
  if (url === undefined) {
    throw usageError(
      'Set LEASEHOLD_URL to the URL where your app serves Leasehold, such as https://shop.example.com/leasehold.',
    );
  }
  const token = readToken(terminal, options);
  if (token !== undefined) return { url, token: async () => token, isLocal: url === local?.url };
  if (local === undefined || url !== local.url) {
    if (isLoopback(new URL(url).hostname)) {
      const devToken = findDevToken(resolve(terminal.folder));
      if (devToken === undefined) return { url, token: undefined, isLocal: false };
      return { url, token: async () => devToken, isLocal: false, isDev: true };
    }
    throw usageError(
      'Set LEASEHOLD_TOKEN to a bearer token, or use --token-file. To create a token, see: leasehold token --help',
    );
  }
  const { authSecret } = local;
  const own = { subject: 'local-developer', scopes: SCOPES, days: 1 };
  return { url, token: () => localToken(authSecret, own), isLocal: true };
}

function readToken(
  { env, folder }: Terminal,
  { tokenFile }: ConnectionOptions,
): string | undefined {
  if (tokenFile === undefined) return env['LEASEHOLD_TOKEN']?.trim() || undefined;
  const path = resolve(folder, tokenFile);
  if (!existsSync(path)) throw usageError(`There is no file ${path}.`);
  const token = readFileSync(path, 'utf8').trim();
  if (token === '') throw usageError(`${path} is empty. It should contain a bearer token.`);
  return token;
}

/** Looks in this folder and in those above it. */
function findDevToken(folder: string): string | undefined {
  const parent = dirname(folder);
  return readDevToken(folder) ?? (parent === folder ? undefined : findDevToken(parent));
}

/** Requires https, so that the token is never sent unencrypted over a network. */
function checkedUrl(text: string): string {
  const url = URL.parse(text);
  if (url === null || (url.protocol !== 'https:' && url.protocol !== 'http:')) {
    throw usageError('LEASEHOLD_URL must be an https:// URL.');
  }
  if (url.username !== '' || url.password !== '' || url.search !== '' || url.hash !== '') {
    throw usageError('LEASEHOLD_URL must not include a username, query or fragment.');
  }
  if (!isSecureUrl(url)) {
    throw usageError(
      'LEASEHOLD_URL must be an https:// URL. Over http://, others on the network could read the token.',
    );
  }
  return url.href.replace(/\/+$/, '');
}

/** Undefined unless `npm start` is running. After it was killed, its files remain, and this still returns the old service. */
function localService() {
  const url = readJsonFile<{ url?: string }>(join(ROOT, '.leasehold/running.json'))?.url;
  const authSecret = readLocalSecret();
  if (typeof url !== 'string' || authSecret === undefined) return undefined;
  return { url: url.replace(/\/+$/, ''), authSecret };
}

export type Settings = Readonly<Record<string, string | undefined>>;

/**
 * Reads the variables of the deployment from the environment and from a file such as `.dev.vars`. The file wins.
 *
 * @throws {CliError} if the file cannot be read
 */
export function readSettings({ env, folder }: Terminal, envFile: string | undefined): Settings {
  if (envFile === undefined) return env;
  const path = resolve(folder, envFile);
  try {
    return { ...env, ...parseEnv(readFileSync(path, 'utf8')) };
  } catch (error) {
    throw usageError(`${path} cannot be read (${errorCode(error) ?? 'unknown error'}).`);
  }
}

/**
 * Finds the secret that signs bearer tokens: `LEASEHOLD_AUTH_SECRET`, or the secret that `npm start` has created in this checkout.
 *
 * @throws {CliError} if there is no secret or it is too short
 */
export function signingSecret(env: Settings): string {
  const value = env['LEASEHOLD_AUTH_SECRET'] || readLocalSecret();
  if (value === undefined) {
    throw usageError(
      'LEASEHOLD_AUTH_SECRET is not set. Set it to the same value here and in your app. To create one: openssl rand -hex 32',
    );
  }
  if (Buffer.byteLength(value) < MIN_AUTH_SECRET_BYTES) {
    throw usageError(`LEASEHOLD_AUTH_SECRET must be at least ${MIN_AUTH_SECRET_BYTES} bytes.`);
  }
  return value;
}

function readLocalSecret(): string | undefined {
  const stored = readJsonFile<{ authSecret?: unknown }>(join(ROOT, '.leasehold/secrets.json'));
  return typeof stored?.authSecret === 'string' ? stored.authSecret : undefined;
}
