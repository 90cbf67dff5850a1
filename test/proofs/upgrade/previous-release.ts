import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { brotliCompressSync, brotliDecompressSync, constants } from 'node:zlib';

import { openStateFolder } from '../../../infra/dev/state-folder.ts';
import type { WorkerBuild } from '../../support/build-worker.ts';
import type * as library from './library.ts';
import { LIBRARY_FILE } from './pack-checkout.ts';
import type { PackedRelease } from './pack-checkout.ts';

const ARCHIVE = fileURLToPath(new URL('previous-release.json.br', import.meta.url));

export type Library = typeof library;

/** The previous release: its schema, Worker and library. */
export interface PreviousRelease {
  readonly name: string;
  readonly worker: WorkerBuild;
  readonly library: Library;
  /** Deletes the unpacked files. */
  remove(): void;
}

export function writeArchive(archive: PackedRelease): void {
  writeFileSync(
    ARCHIVE,
    brotliCompressSync(JSON.stringify(archive), {
      params: {
        [constants.BROTLI_PARAM_QUALITY]: constants.BROTLI_MAX_QUALITY,
        [constants.BROTLI_PARAM_LGWIN]: constants.BROTLI_MAX_WINDOW_BITS,
      },
    }),
  );
}

/** Unpacks the release inside the checkout, so that its code finds the installed packages. */
export async function unpackPreviousRelease(): Promise<PreviousRelease> {
  const archive = JSON.parse(
    brotliDecompressSync(readFileSync(ARCHIVE)).toString(),
  ) as PackedRelease;
  const folder = mkdtempSync(join(openStateFolder().path, 'previous-release-'));
  for (const [file, text] of Object.entries(archive.files)) {
    mkdirSync(dirname(join(folder, file)), { recursive: true });
    writeFileSync(join(folder, file), text);
  }
  return {
    name: `release ${archive.version}`,
    worker: archive.worker,
    library: (await import(pathToFileURL(join(folder, LIBRARY_FILE)).href)) as Library,
    remove: () => rmSync(folder, { recursive: true, force: true }),
  };
}
