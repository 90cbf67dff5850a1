import { join } from 'node:path';
import { gzipSync } from 'node:zlib';
import { build, type Plugin } from 'esbuild';
import type { BuiltPackage } from './build-package.ts';

export const KB = 1024;
/** The largest allowed sizes in KB, without the board's script and style, which have their own limit (decision 20). */
const LIMITS: Readonly<Record<string, number>> = {
  '.': 5,
  './client': 5,
  './cloudflare': 185,
  './lambda': 168,
  './next': 164,
  './node': 164,
};

export interface EntrySize {
  readonly name: string;
  readonly kb: number;
  readonly kbWithoutBoard: number;
  /** For `kbWithoutBoard`. */
  readonly limit: number | undefined;
}

/**
 * Measures what each sub-path adds to the bundle of an app, minified and compressed. Optional peers don't count, because the
 * app installs them for itself.
 */
export async function entrySizes(built: BuiltPackage): Promise<readonly EntrySize[]> {
  const sizes: EntrySize[] = [];
  for (const { name, file } of built.subPaths) {
    const kb = await bundleKb(built, file, []);
    const kbWithoutBoard = await bundleKb(built, file, [withoutBoard]);
    sizes.push({ name, kb, kbWithoutBoard, limit: LIMITS[name] });
  }
  return sizes;
}

async function bundleKb(built: BuiltPackage, file: string, plugins: Plugin[]): Promise<number> {
  const { outputFiles } = await build({
    entryPoints: [join(built.folder, file)],
    bundle: true,
    write: false,
    minify: true,
    format: 'esm',
    platform: 'node',
    external: ['cloudflare:*', 'pg-native', ...built.peers],
    legalComments: 'none',
    logLevel: 'error',
    plugins,
  });
  return outputFiles.reduce((sum, { contents }) => sum + gzipSync(contents).length, 0) / KB;
}

const withoutBoard: Plugin = {
  name: 'without the board',
  setup: (builder) => {
    builder.onLoad({ filter: /board.built-files[.]js$/ }, () => ({
      contents: 'export const BOARD_FILES = {};',
    }));
  },
};
