/** What `npm run accept` needs from a host, and how it calls the host's command line tool. */
import { execFile } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { stripVTControlCharacters } from 'node:util';

import type { ShopSettings } from '../acceptance/app/shop.ts';
import type { Run } from './database.ts';

/** `deploy` and `remove` must work from any state in which either of them was interrupted. */
export interface Host {
  readonly packages: readonly string[];
  /** Checks the tools and the login, and changes nothing. Returns the account's id. */
  findAccount(shell: Shell): Promise<string>;
  /** Everything that `deploy` creates, in words. */
  list(run: Run): string[];
  deploy(shell: Shell, run: Run, databaseUrl: string): Promise<Deployment>;
  remove(shell: Shell, run: Run): Promise<void>;
}

export interface Deployment {
  /** The URLs of the worker and the front, without a slash at the end. */
  readonly url: string;
  readonly frontUrl: string;
  /** How many jobs should run at once in this account. */
  readonly concurrency: number;
}

export type Variables = Readonly<Record<string, string>>;

/** Works in the app's temporary folder, which only its owner can read. */
export interface Shell {
  readonly folder: string;
  /**
   * Runs a program, and returns its stdout. Other users can see its arguments, so secrets go in `env`, `input` or a file.
   *
   * @throws with the program's output if it fails
   */
  exec(command: readonly string[], more?: { env?: Variables; input?: string }): Promise<string>;
  write(files: Variables): void;
}

export const MAX_CONCURRENCY = 10;
/** What Cloudflare's free plan allows per request. */
export const FREE_SUBREQUESTS = 50;
const SETTINGS: ShopSettings = { maxConcurrency: MAX_CONCURRENCY, longTimeout: '2 min' };
export const VARIABLES = {
  SHOP_SETTINGS: JSON.stringify(SETTINGS),
  // The checks use only the path of a signal URL, so the app need not know its address before it has one.
  LEASEHOLD_URL: 'https://shop.test/leasehold',
};

/** These variables would point a tool at another database, schema, Worker or project. */
const NOT_INHERITED =
  /^(?:DATABASE_URL|LEASEHOLD_.*|INIT_CWD|WRANGLER_CI_.*|CLOUDFLARE_ENV|VERCEL_(?:ORG|PROJECT)_ID)$/;

/** @param signal ends the running program */
export function createShell(folder: string, signal?: AbortSignal): Shell {
  const inherited = Object.entries(process.env).filter(([name]) => !NOT_INHERITED.test(name));
  return {
    folder,
    exec: ([program = '', ...args], more = {}) =>
      new Promise((resolve, reject) => {
        const env = { ...Object.fromEntries(inherited), NO_COLOR: '1', ...more.env };
        const options = { cwd: folder, env, signal, maxBuffer: Infinity };
        const { stdin } = execFile(program, args, options, (error, stdout) => {
          if (error === null) resolve(stripVTControlCharacters(stdout).trim());
          else if (error.code === 'ENOENT') reject(new Error(`"${program}" is not installed.`));
          else reject(new Error(`${error.message}${stdout}`.trim()));
        });
        // If the program ends without reading its input, its exit code tells us.
        stdin?.on('error', () => undefined).end(more.input);
      }),
    write: (files) => {
      for (const [path, text] of Object.entries(files)) {
        mkdirSync(dirname(join(folder, path)), { recursive: true });
        writeFileSync(join(folder, path), text);
      }
    },
  };
}

/** For `catch`: adds a remedy to the error. */
export function advise(remedy: string) {
  return (error: Error): never => {
    throw new Error(`${error.message}\n\n${remedy}`);
  };
}

/** For `catch`: returns undefined if the error matches. Any other failure must not pass for "it doesn't exist". */
export function allow(notFound: RegExp) {
  return (error: Error): undefined => {
    if (!notFound.test(error.message)) throw error;
  };
}

/** Turns the first release's source or bundle into the second's. */
export function toSecondRelease(code: string): string {
  return code.replace('first release', 'second release');
}

/** Reads a file of the checkout, relative to this folder. */
export function readSource(path: string): string {
  return readFileSync(new URL(path, import.meta.url), 'utf8');
}
