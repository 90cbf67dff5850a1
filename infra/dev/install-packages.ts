import { spawnSync } from 'node:child_process';
import { join } from 'node:path';

import { readJsonFile, ROOT } from './state-folder.ts';

interface Lock {
  readonly packages: Readonly<Record<string, { version?: string; optional?: boolean }>>;
}

/**
 * Runs `npm ci` in a folder that has its own dependencies, unless the installed versions already match its lockfile. Skips
 * install scripts.
 *
 * @param folder a path relative to the repository root
 */
export function installPackages(folder: string, print: (line: string) => void): void {
  const cwd = join(ROOT, folder);
  const installed = readPackages(join(cwd, 'node_modules', '.package-lock.json'));
  const isMissing = Object.entries(readPackages(join(cwd, 'package-lock.json'))).some(
    ([path, { version, optional }]) =>
      path !== '' && !optional && installed[path]?.version !== version,
  );
  if (!isMissing) return;
  print(`Installing packages: npm ci in ${folder}`);
  // Under `npm pack --dry-run`, this `npm ci` would inherit the dry run setting and install nothing, so pass `--no-dry-run`.
  const done = spawnSync(
    'npm',
    ['ci', '--include=dev', '--no-dry-run', '--ignore-scripts', '--no-audit', '--no-fund'],
    {
      cwd,
      stdio: ['ignore', 'ignore', 'inherit'],
      shell: process.platform === 'win32',
    },
  );
  if (done.status !== 0) throw new Error(`npm ci failed in ${folder}.`);
}

function readPackages(lockFile: string): Lock['packages'] {
  return readJsonFile<Lock>(lockFile)?.packages ?? {};
}
