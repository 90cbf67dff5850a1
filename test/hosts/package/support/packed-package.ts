import { execFile } from 'node:child_process';
import { createHash } from 'node:crypto';
import {
  existsSync,
  mkdirSync,
  readdirSync,
  renameSync,
  rmSync,
  statSync,
  utimesSync,
} from 'node:fs';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';

import { STACKS } from '../../../../infra/cli/init/recipes.ts';
import { openStateFolder, ROOT } from '../../../../infra/dev/state-folder.ts';
import { readIfPresent, sourceFiles } from '../../../../infra/generate/source-files.ts';

/** A lock that nobody has renewed for this long is that of a run that was killed. */
const ABANDONED_MS = 120_000;

/**
 * Runs `npm pack`, unless an earlier test has built it from the same sources. `TEST_PACKAGE` names another
 * tarball to test, such as that of an older commit.
 *
 * @returns the path of the tarball
 */
export async function packedPackage(): Promise<string> {
  const other = process.env['TEST_PACKAGE'];
  if (other) return other;
  const packages = join(openStateFolder().path, 'packages');
  const version = sourcesHash();
  const kept = join(packages, version);
  // `npm pack` builds in dist/, so only one test file at a time may call it.
  const lock = join(packages, 'packing');
  mkdirSync(packages, { recursive: true });
  while (!existsSync(kept)) {
    if (mkdirSync(lock, { recursive: true }) === undefined) {
      const since = statSync(lock, { throwIfNoEntry: false })?.mtimeMs ?? Date.now();
      if (since < Date.now() - ABANDONED_MS) rmSync(lock, { recursive: true, force: true });
      await sleep(200);
      continue;
    }
    const renewal = setInterval(() => utimesSync(lock, new Date(), new Date()), ABANDONED_MS / 10);
    try {
      const outdated = readdirSync(packages).filter((name) => name !== 'packing');
      // With their installed apps, this can take minutes, in which the lock must still be renewed.
      for (const name of outdated) await rm(join(packages, name), { recursive: true, force: true });
      await promisify(execFile)('npm', ['pack', `--pack-destination=${lock}`], { cwd: ROOT });
      renameSync(lock, kept);
    } catch (error) {
      rmSync(lock, { recursive: true, force: true });
      throw error;
    } finally {
      clearInterval(renewal);
    }
  }
  const tarball = readdirSync(kept).find((name) => name.endsWith('.tgz')) ?? '';
  return join(kept, tarball);
}

function sourcesHash(): string {
  const hash = createHash('sha256').update(readIfPresent('package.json') ?? '');
  for (const folder of ['functions', 'infra', 'migrations', 'shared']) {
    for (const { path, text } of sourceFiles(folder, [''])) hash.update(path).update(text);
  }
  // `leasehold init` reads the samples of these pages. Their links change while `npm pack` runs.
  for (const { page } of STACKS)
    hash.update(String(readIfPresent(`docs/${page}`)?.match(/^## .*|^ *```[^]*?^ *```$/gm)));
  return hash.digest('hex').slice(0, 16);
}
