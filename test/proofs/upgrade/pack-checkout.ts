import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { build } from 'esbuild';

import { ROOT } from '../../../infra/dev/state-folder.ts';
import { buildWorker, TUNED_SERVICE } from '../../support/build-worker.ts';
import type { WorkerBuild } from '../../support/build-worker.ts';

export const LIBRARY_FILE = 'library.mjs';

/** A release that runs without its sources. */
export interface PackedRelease {
  readonly version: string;
  readonly worker: WorkerBuild;
  /** The SQL files and the library, by path. */
  readonly files: Readonly<Record<string, string>>;
}

/** Builds the Worker and the library of this checkout, and reads its SQL. */
export async function packCheckout(): Promise<PackedRelease> {
  const { version } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8')) as {
    version: string;
  };
  const files = Object.fromEntries([...readSqlFiles(), [LIBRARY_FILE, await buildLibrary()]]);
  const folder = mkdtempSync(join(tmpdir(), 'leasehold-upgrade-build-'));
  try {
    return { version, files, worker: await buildWorker(folder, TUNED_SERVICE) };
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

function readSqlFiles(): [path: string, text: string][] {
  return readdirSync(join(ROOT, 'migrations'), { recursive: true, encoding: 'utf8' })
    .filter((file) => file.endsWith('.sql'))
    .map((file) => [`migrations/${file}`, readFileSync(join(ROOT, 'migrations', file), 'utf8')]);
}

async function buildLibrary(): Promise<string> {
  const built = await build({
    entryPoints: [join(import.meta.dirname, 'library.ts')],
    bundle: true,
    packages: 'external',
    format: 'esm',
    platform: 'node',
    write: false,
  });
  return built.outputFiles[0]?.text ?? '';
}
