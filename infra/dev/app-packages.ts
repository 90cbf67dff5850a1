/** Finds an app's package manager and the versions of its packages. Both `leasehold dev` and `leasehold init` rely on this. */
import { existsSync } from 'node:fs';
import { dirname, join } from 'node:path';

import { findWorkspace, readJsonFile } from './state-folder.ts';
import { readText } from './text-files.ts';

/** The fields of an app's `package.json` that we read. */
export interface Manifest {
  readonly name?: string;
  readonly type?: string;
  readonly scripts?: Readonly<Record<string, string>>;
  readonly version?: string;
  readonly packageManager?: string;
  readonly bin?: string | Readonly<Record<string, string>>;
  readonly dependencies?: Readonly<Record<string, string>>;
  readonly devDependencies?: Readonly<Record<string, string>>;
}

const LOCK_FILES = {
  'bun.lock': 'bun',
  'bun.lockb': 'bun',
  'pnpm-lock.yaml': 'pnpm',
  'yarn.lock': 'yarn',
};

export function findManager({ folder }: { readonly folder: string }): string {
  for (const one of [folder, findWorkspace(folder)]) {
    const named = readJsonFile<Manifest>(join(one, 'package.json'))?.packageManager;
    const manager =
      /^(?:npm|pnpm|yarn|bun)\b/.exec(named ?? '')?.[0] ??
      Object.entries(LOCK_FILES).find(([file]) => existsSync(join(one, file)))?.[1];
    if (manager !== undefined) return manager;
  }
  return 'npm';
}

/** Returns a package's installed version, or else the lowest version in the app's range. Undefined if neither is known. */
export function findVersion(folder: string, name: string): string | undefined {
  const installed = JSON.parse(readInstalled(folder, `${name}/package.json`) || '{}') as Manifest;
  const app = readJsonFile<Manifest>(join(folder, 'package.json'));
  const range = app?.dependencies?.[name] ?? app?.devDependencies?.[name];
  return /\d[\d.]*/.exec(installed.version ?? range ?? '')?.[0];
}

export function isBefore(version: string, other: string): boolean {
  return version.localeCompare(other, 'en', { numeric: true }) < 0;
}

/** Reads a package's file from the nearest node_modules that has it. Returns an empty string if it isn't found. */
export function readInstalled(folder: string, path: string): string {
  const text = readText(join(folder, 'node_modules', path));
  return text || folder === dirname(folder) ? text : readInstalled(dirname(folder), path);
}
