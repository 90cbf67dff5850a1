/**
 * Builds `dist/`. `npm pack` and `npm publish` call this first.
 *
 * - `dist/esm/` has one bundle for each sub-path, and the chunks that they share or load on use. Names with `_` are private.
 * - `dist/cjs/` has the same files as CommonJS, for `require` and Jest.
 * - `dist/types/` has the types of both.
 * - `dist/THIRD_PARTY_NOTICES.txt` has the licence of each package in these bundles.
 *
 * It also writes the docs that git does not have: `docs/openapi.json` and `docs/reference/typescript/`.
 *
 * All bundles lie two folders deep, as `infra/dev/state-folder.ts` does. So `ROOT` is the top of the package there too.
 */
import { globSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { build, transform } from 'esbuild';

import { listDashboardInputs } from '../build-dashboard.ts';
import { readManifest, ROOT } from '../dev/state-folder.ts';
import { CURRENT_FILE, GENERATED } from '../generate/openapi/documents.ts';
import { writeTypeScriptReference } from '../site/typescript-reference.ts';
import { buildTypes } from './types.ts';

const ESM = join(ROOT, 'dist/esm');
const CJS = join(ROOT, 'dist/cjs');
/** Each file is a sub-path. Those in infra/ read SQL files, so they need Node. */
const sources = globSync('{functions/package,infra/package/entries}/*.ts', { cwd: ROOT });
const entries = sources.map((file) => {
  const name = basename(file, '.ts');
  return { in: file.replaceAll('\\', '/'), out: name.endsWith('-in-node') ? `_${name}` : name };
});

for (const folder of [ESM, CJS]) {
  rmSync(folder, { recursive: true, force: true });
  mkdirSync(folder, { recursive: true });
}
writeNotices([...(await buildCode()), ...(await listDashboardInputs())]);
buildTypes(entries);
// Programs read this copy, and indentation would take half of its size.
writeFileSync(CURRENT_FILE, JSON.stringify(GENERATED));
writeTypeScriptReference();

/** @returns the files that it has bundled */
async function buildCode(): Promise<string[]> {
  const { dependencies, peerDependencies } = readManifest();
  const { outputFiles, metafile } = await build({
    absWorkingDir: ROOT,
    entryPoints: [...entries, { in: 'infra/cli/main.ts', out: '_cli' }],
    outdir: ESM,
    chunkNames: '_[name]-[hash]',
    bundle: true,
    splitting: true,
    format: 'esm',
    platform: 'node',
    target: 'node20',
    // zod and Hono are dev dependencies, so the parts that we use are bundled.
    external: ['cloudflare:*', ...Object.keys({ ...dependencies, ...peerDependencies })],
    write: false,
    metafile: true,
  });
  writeFileSync(join(CJS, 'package.json'), '{ "type": "commonjs", "sideEffects": false }\n');
  for (const { path, text: bundled } of outputFiles) {
    // esbuild also imports chunks of which a file uses nothing. No bundled module has effects, so that only costs time.
    const text = foldProducts(bundled.replaceAll(/^import "\.\/_chunk-\w+\.js";\n/gm, ''));
    const isProgram = basename(path) === '_cli.js';
    writeFileSync(path, text, { mode: isProgram ? 0o755 : 0o644 });
    if (isProgram) continue;
    const ownUrl = text.includes('import.meta.url');
    const { code } = await transform(text, {
      format: 'cjs',
      platform: 'node',
      // Jest rejects `import()`.
      supported: { 'dynamic-import': false },
      define: { 'import.meta.url': '__url' },
      banner: `"use strict";${ownUrl ? 'const __url = require("node:url").pathToFileURL(__filename).href;' : ''}`,
    });
    writeFileSync(join(CJS, basename(path)), code);
  }
  return Object.keys(metafile.inputs);
}

/** @throws if a bundled package has no licence file */
function writeNotices(inputs: readonly string[]): void {
  const folders = inputs.flatMap((file) => /^.*node_modules\/(?:@[^/]+\/)?[^/]+/.exec(file) ?? []);
  const notices = [...new Set(folders)].toSorted().map((folder) => {
    const read = (file: string): string => readFileSync(join(ROOT, folder, file), 'utf8').trim();
    const { name, version } = JSON.parse(read('package.json')) as { name: string; version: string };
    const files = readdirSync(join(ROOT, folder)).filter((file) =>
      /^(?:licen[cs]e|notice)/i.test(file),
    );
    if (files.length === 0) throw new Error(`${name} is bundled, but has no licence file.`);
    return [`=== ${name} ${version} ===`, ...files.map(read)].join('\n\n');
  });
  const text = ['Leasehold bundles code of these packages.', ...notices].join('\n\n');
  writeFileSync(join(ROOT, 'dist/THIRD_PARTY_NOTICES.txt'), `${text}\n`);
}

/** An app's bundler keeps an unused `var LIMIT = 4 * 1024`, but drops `var LIMIT = 4096`. */
function foldProducts(code: string): string {
  return code.replaceAll(/(?<=^var \w+ = )\d[\de]*(?: \* \d[\de]*)+(?=;$)/gm, (product) =>
    String(product.split(' * ').reduce((result, factor) => result * Number(factor), 1)),
  );
}
