// Builds the package when an app installs it from a git URL with npm or Bun, which don't run
// `prepack` for that. pnpm does. This file may run in `node_modules`, where Node refuses TypeScript.
//
// It is the script `postprepare`, because npm warns about a tarball that has a `prepare`. That
// script also runs after each `npm ci` in this repository, where a build would waste time.

import { spawnSync } from 'node:child_process';
import { cpSync, globSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, relative, sep } from 'node:path';

// npm sets this variable while it installs the tools in its temporary clone.
const { _PACOTE_NO_PREPARE_: npmClone, ...env } = process.env;
const root = process.cwd();

if (root.split(sep).includes('node_modules')) buildInCopy();
else if (npmClone !== undefined && process.env.npm_command === 'install') build(root);

/** Bun runs the script where it has installed the sources, and the build's tools must not stay there. */
function buildInCopy() {
  const copy = mkdtempSync(join(tmpdir(), 'leasehold-build-'));
  try {
    const filter = (path) => relative(root, path) !== 'node_modules';
    cpSync(root, copy, { recursive: true, filter });
    if (!build(copy)) return;
    const { files } = JSON.parse(readFileSync('package.json', 'utf8'));
    for (const path of globSync([...files, 'README.md'], { cwd: copy })) {
      // The old files may be hard links into Bun's cache, which we must not write through.
      rmSync(path, { recursive: true, force: true });
      cpSync(join(copy, path), path, { recursive: true });
    }
  } finally {
    rmSync(copy, { recursive: true, force: true });
  }
}

/** Returns whether the build succeeded. */
function build(cwd) {
  const args = ['infra/dev/with-setup.mjs', 'infra/package/prepack.ts'];
  process.exitCode = spawnSync(process.execPath, args, { cwd, env, stdio: 'inherit' }).status ?? 1;
  return process.exitCode === 0;
}
