/**
 * `npm run package` packs a tarball into `dist/`, checks its manifest and types, and prints its sizes. It doesn't publish
 * anything.
 */
import { spawnSync } from 'node:child_process';
import { mkdirSync, readdirSync, readFileSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { gzipSync } from 'node:zlib';
import { build } from 'esbuild';
import type { Plugin } from 'esbuild';
import { publint } from 'publint';
import { formatMessage } from 'publint/utils';

import { readManifest, ROOT } from '../dev/state-folder.ts';

interface Packed {
  readonly filename: string;
  readonly size: number;
  readonly files: readonly { readonly path: string; readonly size: number }[];
}

const KB = 1024;
const ESM = join(ROOT, 'dist/esm');
/**
 * The most code that each entry point may load on a cold start, in KB. The HTTP API, dashboard and drivers don't count, because
 * they load on first use. Each limit was set a tenth above the size at the time, so that it catches a heavy import, but doesn't
 * bend an ordinary change.
 */
const LIMITS: Readonly<Record<string, number>> = {
  index: 5,
  client: 5.4,
  cloudflare: 130,
  lambda: 107,
  next: 81,
  node: 77,
  serverless: 81,
};
/** The maximum size of `node_modules/leasehold` on disk, in millions of bytes. The docs don't count, because no app loads them. */
const MAX_INSTALLED_MB = 11.4;
const BLOCK = 4 * KB;
const manifest = readManifest();
const withoutLazyParts: Plugin = {
  name: 'without what loads on first use',
  setup: (builder) =>
    builder.onResolve({ filter: /./ }, ({ kind }) =>
      kind === 'dynamic-import' ? { external: true } : undefined,
    ),
};

mkdirSync(join(ROOT, 'dist'), { recursive: true });
const [packed] = JSON.parse(
  run('npm', ['pack', '--pack-destination=dist', '--loglevel=error', '--json']),
) as [Packed];
const tarball = join(ROOT, 'dist', packed.filename);
const installedMb = sizeOnDisk(packed) / 1e6;
console.log(
  `${packed.filename}: ${(packed.size / KB).toFixed(0)} KB, and ${installedMb.toFixed(2)} MB when installed, without the docs`,
);
if (installedMb > MAX_INSTALLED_MB) {
  console.error(`The installed package may take at most ${MAX_INSTALLED_MB} MB.`);
  process.exitCode = 1;
}

const names = readdirSync(ESM)
  .filter((file) => /^[^_].*\.js$/.test(file))
  .map((file) => basename(file, '.js'));
console.log('\nIn the bundle of an app, compressed:');
console.log(`${'in all'.padStart(41)}     at a cold start`);
for (const name of names) {
  const [kb, kbAtStart] = [await bundleKb(name, []), await bundleKb(name, [withoutLazyParts])];
  const limit = LIMITS[name];
  const isTooLarge = limit !== undefined && kbAtStart > limit;
  const rule = limit === undefined ? '' : `  at most ${limit}${isTooLarge ? ': too large' : ''}`;
  console.log(
    `  ${`leasehold/${name}`.padEnd(30)}${kb.toFixed(1).padStart(6)} KB${kbAtStart.toFixed(1).padStart(16)} KB${rule}`,
  );
  if (isTooLarge) process.exitCode = 1;
}

const pack = { tarball: new Uint8Array(readFileSync(tarball)).buffer };
const { messages, pkg } = await publint({ pack, strict: true, level: 'warning' });
for (const message of messages) {
  console.error(`publint: ${formatMessage(message, pkg, { color: false })}`);
  process.exitCode = 1;
}
const subPaths = names.map((name) => (name === 'index' ? '.' : name));
run('attw', [tarball, '--format=ascii', '--no-definitely-typed', '--entrypoints', ...subPaths]);

/** Runs a command and returns its output. If the command fails, prints the output and exits. */
function run(command: string, args: readonly string[]): string {
  const done = spawnSync(command, args, {
    cwd: ROOT,
    encoding: 'utf8',
    stdio: ['ignore', 'pipe', 2],
  });
  if (done.status !== 0) {
    process.stdout.write(done.stdout);
    process.exit(1);
  }
  return done.stdout;
}

/**
 * Estimates the disk usage of everything but the docs, in bytes, matching `du` on most file systems. Files are rounded up to whole
 * blocks, and each folder takes one block.
 */
function sizeOnDisk(tarball: Packed): number {
  const files = tarball.files.filter(({ path }) => !path.startsWith('docs/'));
  const folders = new Set(files.map(({ path }) => dirname(path)));
  for (const folder of folders) folders.add(dirname(folder));
  return files.reduce((blocks, { size }) => blocks + Math.ceil(size / BLOCK), folders.size) * BLOCK;
}

/**
 * Returns how many KB a sub-path adds to an app's bundle, minified and gzipped. Optional peer dependencies are excluded, because
 * the app would include them anyway.
 */
async function bundleKb(name: string, plugins: Plugin[]): Promise<number> {
  const { outputFiles } = await build({
    entryPoints: [join(ESM, `${name}.js`)],
    bundle: true,
    write: false,
    minify: true,
    format: 'esm',
    platform: 'node',
    external: ['cloudflare:*', 'pg-native', ...Object.keys(manifest.peerDependencies)],
    legalComments: 'none',
    logLevel: 'error',
    plugins,
  });
  return outputFiles.reduce((sum, { contents }) => sum + gzipSync(contents).length, 0) / KB;
}
