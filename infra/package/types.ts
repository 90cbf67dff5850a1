/**
 * Writes the package's type declarations to `dist/types/`. That folder is private, since it isn't listed in `exports`.
 *
 * ES modules can import CommonJS types, but not the other way around. So we ship a single CommonJS copy of the types, and each
 * entry point in `dist/esm/` and `dist/cjs/` re-exports from it.
 */
import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join, posix } from 'node:path';

import { ROOT } from '../dev/state-folder.ts';

const DIST = join(ROOT, 'dist');
/** Where the compiler writes a declaration for every source file. */
const EMITTED = join(DIST, 'emitted');
const TYPES = join(DIST, 'types');
/**
 * Libraries that we bundle, and where to find their declarations. We ship a copy of those declarations, because our types depend
 * on them, and an app may have a different version of the library or none at all.
 */
const LIBRARIES: Readonly<Record<string, string>> = {
  zod: 'node_modules/zod',
};
/** Matches import paths. It also matches block comments, so that imports inside comments are left unchanged. */
const IMPORT = /\/\*[^]*?\*\/|(?<=\b(?:from |import[( ])['"])[^'"]+/g;
/** Zod's translations are 64 small files, which none of our types refer to. */
const LOCALES = /^export \* as locales from .*\n/m;
/** The entry points whose signatures also refer to types from `leasehold/client`. */
const USES_CLIENT = new Set(['pull', 'react']);

/** @param entries each entry point's source file and its name in `dist/` */
export function buildTypes(entries: readonly { in: string; out: string }[]): void {
  for (const folder of [EMITTED, TYPES]) rmSync(folder, { recursive: true, force: true });
  execFileSync(join(ROOT, 'node_modules/.bin/tsc'), ['-p', 'infra/package'], {
    cwd: ROOT,
    stdio: ['ignore', 2, 2],
  });
  copyWithImports(entries.map((entry) => findDeclaration(entry.in)));
  writeFileSync(join(TYPES, 'package.json'), '{ "type": "commonjs" }\n');
  for (const entry of entries) {
    // Have each entry point import `index` (and `client`, if needed), which export our shared types. When an app emits `.d.ts`
    // files, TypeScript must find an import path for each of our types that appears in them. It only looks in entry points that
    // it has already loaded, so these imports make it load them.
    const lines = [
      entry.out === 'index' ? readHeader(entry.in) : "import './index.js';\n",
      USES_CLIENT.has(entry.out) ? "import './client.js';\n" : '',
      `export * from '../types/${entry.in.replace(/\.ts$/, '.js')}';\n`,
    ];
    for (const format of ['esm', 'cjs'])
      writeFileSync(join(DIST, format, `${entry.out}.d.ts`), lines.join(''));
  }
}

/** Copies these declaration files and everything they import. Paths are relative to `dist/types/`. */
function copyWithImports(files: readonly string[]): void {
  // This follows imports transitively, because iterating over a Set also visits the items added along the way.
  const found = new Set(files);
  for (const file of found) {
    const folder = posix.dirname(file);
    const source = readFileSync(toSource(file), 'utf8').replace(LOCALES, '');
    const text = source.replaceAll(IMPORT, (path) => {
      const isRelative = path.startsWith('.');
      if (!isRelative && !LIBRARIES[path.split('/')[0] ?? '']) return path;
      const target = findDeclaration(isRelative ? posix.join(folder, path) : path);
      found.add(target);
      return `./${posix.relative(folder, target)}`.replace(/\.d\.(c?)ts$/, '.$1js');
    });
    mkdirSync(dirname(join(TYPES, file)), { recursive: true });
    // The compiler indents with four spaces. Tabs make the package 120 kB smaller.
    const withTabs = text.replaceAll(/^ +/gm, (indent) => indent.replaceAll('    ', '\t'));
    writeFileSync(join(TYPES, file), withTabs);
  }
}

function findDeclaration(path: string): string {
  const file = ['.d.cts', '.d.ts', '/index.d.cts', '/index.d.ts']
    .map((ending) => path.replace(/\.c?[jt]s$/, '') + ending)
    .find((candidate) => existsSync(toSource(candidate)));
  if (file === undefined) throw new Error(`A declaration imports ${path}, which has no types.`);
  return file;
}

function toSource(file: string): string {
  const [top = '', ...rest] = file.split('/');
  const library = LIBRARIES[top];
  return library === undefined ? join(EMITTED, file) : join(ROOT, library, ...rest);
}

/**
 * Returns a source file's header comment. The index's header explains where to find `leasehold()`, so we copy it into
 * `index.d.ts`, which people open first.
 */
function readHeader(file: string): string {
  return `${readFileSync(join(ROOT, file), 'utf8').split('*/')[0]}*/\n`;
}
