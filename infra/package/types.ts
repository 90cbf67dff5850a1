/**
 * Writes the declarations of the package to `dist/types/`, which `exports` keeps private.
 *
 * An ES module can use the types of CommonJS, but not the other way round. So there is one copy of each type, as CommonJS, and
 * each entry in `dist/esm/` and `dist/cjs/` only exports from it.
 */
import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join, posix } from 'node:path';

import { ROOT } from '../dev/state-folder.ts';

const DIST = join(ROOT, 'dist');
/** Where the compiler writes a declaration for every source file. */
const EMITTED = join(DIST, 'emitted');
const TYPES = join(DIST, 'types');
/** Our types derive from those of the bundled libraries, which an app may lack or have in another version. */
const LIBRARIES: Readonly<Record<string, string>> = {
  zod: 'node_modules/zod',
  hono: 'node_modules/hono/dist/types',
};
/** A comment, which stays as it is; or else the path of an import. */
const IMPORT = /\/\*[^]*?\*\/|(?<=\b(?:from |import[( ])['"])[^'"]+/g;
/** The signatures of these entries also name types of `leasehold/client`. */
const USES_CLIENT = new Set(['pull', 'react']);

/** @param entries the source file of each entry, and its name in `dist/` */
export function buildTypes(entries: readonly { in: string; out: string }[]): void {
  for (const folder of [EMITTED, TYPES]) rmSync(folder, { recursive: true, force: true });
  execFileSync(join(ROOT, 'node_modules/.bin/tsc'), ['-p', 'infra/package'], {
    cwd: ROOT,
    stdio: ['ignore', 2, 2],
  });
  copyWithImports(entries.map((entry) => findDeclaration(entry.in)));
  writeFileSync(join(TYPES, 'package.json'), '{ "type": "commonjs" }\n');
  for (const entry of entries) {
    // When an app emits declarations, its compiler can name a type only through an entry that it has loaded.
    const lines = [
      entry.out === 'index' ? readHeader(entry.in) : "import './index.js';\n",
      USES_CLIENT.has(entry.out) ? "import './client.js';\n" : '',
      `export * from '../types/${entry.in.replace(/\.ts$/, '.js')}';\n`,
    ];
    for (const format of ['esm', 'cjs'])
      writeFileSync(join(DIST, format, `${entry.out}.d.ts`), lines.join(''));
  }
}

/** Copies these declarations and all that they import. Paths are relative to `dist/types/`. */
function copyWithImports(files: readonly string[]): void {
  // The loop also reaches what it adds to the set.
  const found = new Set(files);
  for (const file of found) {
    const folder = posix.dirname(file);
    const text = readFileSync(toSource(file), 'utf8').replaceAll(IMPORT, (path) => {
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

/** The first comment of a source file. That of the index says where `leasehold()` is, so it belongs in the file that people open first. */
function readHeader(file: string): string {
  return `${readFileSync(join(ROOT, file), 'utf8').split('*/')[0]}*/\n`;
}
