import { spawnSync } from 'node:child_process';
import { chmodSync, cpSync, mkdtempSync, realpathSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, delimiter, join } from 'node:path';
import { ROOT } from '../../../infra/generate/source-files.ts';

const NOT_COPIED = new Set(['node_modules', '.git', '.leasehold', '.wrangler', 'dist']);

export interface Checkout {
  readonly path: string;
  remove(): void;
}

/** A copy of this repository with installed packages, at a path with a space. */
export function copyCheckout(): Checkout {
  const path = mkdtempSync(join(realpathSync(tmpdir()), 'leasehold start '));
  chmodSync(path, 0o755);
  cpSync(ROOT, path, {
    recursive: true,
    filter: (source) => !NOT_COPIED.has(basename(source)),
  });
  const packages = join(ROOT, 'node_modules');
  // Hard links need no extra space. If the copy is on another file system, use a symbolic link.
  const linked = spawnSync('cp', ['-al', packages, join(path, 'node_modules')]);
  if (linked.status !== 0) {
    rmSync(join(path, 'node_modules'), { recursive: true, force: true });
    symlinkSync(packages, join(path, 'node_modules'));
  }
  return { path, remove: () => rmSync(path, { recursive: true, force: true }) };
}

/** The environment of a new user's shell: no pinned Node on the path, and no variables of npm or vitest. */
export function plainEnvironment(): NodeJS.ProcessEnv {
  const kept = Object.entries(process.env).filter(
    ([name]) =>
      !/^(?:npm_|VITEST|TEST$|NODE_(?!EXTRA_CA_CERTS|COMPILE_CACHE)|DATABASE_URL$|PG)/i.test(name),
  );
  const folders = (process.env['PATH'] ?? '').split(delimiter);
  return {
    ...Object.fromEntries(kept),
    PATH: folders.filter((folder) => !folder.includes('node_modules')).join(delimiter),
  };
}
