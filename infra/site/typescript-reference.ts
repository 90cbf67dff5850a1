/** `npm run typedoc`: writes docs/reference/typescript/ from the declarations that the package ships. */
import { execFileSync } from 'node:child_process';
import { globSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';

import { installPackages } from '../dev/install-packages.ts';
import { ROOT } from '../dev/state-folder.ts';

const SITE = join(ROOT, 'infra/site');
const TYPES = join(SITE, 'dist/types');
const OUT = join(ROOT, 'docs/reference/typescript');

if (import.meta.main) writeTypeScriptReference();

/** Generates the reference. Logs only to stderr, because scripts read the tarball's name from the stdout of `npm pack`. */
export function writeTypeScriptReference(): void {
  installPackages('infra/site', console.error);
  rmSync(TYPES, { recursive: true, force: true });
  run(ROOT, 'tsc', ['-p', 'infra/package', '--outDir', TYPES]);

  // Document each entry point under its import path, and use its header comment as the description.
  const entries = globSync('{functions/package,infra/package/entries}/*.ts', { cwd: ROOT })
    .filter((file) => !file.endsWith('-in-node.ts'))
    .map((file) => ({ file, name: `leasehold/${basename(file, '.ts')}`.replace('/index', '') }))
    .toSorted((a, b) => a.name.localeCompare(b.name, 'en'))
    .map(({ file, name }) => {
      const path = join(TYPES, file.replace(/\.ts$/, '.d.ts'));
      const about =
        /^\/\*\*[^]*?(?=\*\/)/.exec(readFileSync(join(ROOT, file), 'utf8'))?.[0] ?? '/**';
      writeFileSync(
        path,
        `${about.replace(/`leasehold[^`]*`: (.)/, (_, first: string) => first.toUpperCase())}\n * @module ${name}\n */\n${readFileSync(path, 'utf8')}`,
      );
      return path;
    });
  const compilerOptions = { types: ['@cloudflare/workers-types', 'node'] };
  writeFileSync(
    join(TYPES, 'tsconfig.json'),
    JSON.stringify({
      extends: join(ROOT, 'tsconfig.json'),
      compilerOptions,
      files: entries,
      include: [],
    }),
  );
  run(SITE, 'typedoc', ['--tsconfig', join(TYPES, 'tsconfig.json'), '--out', OUT, ...entries]);
}

function run(cwd: string, program: string, args: readonly string[]): void {
  execFileSync(join(cwd, 'node_modules/.bin', program), args, { cwd, stdio: ['ignore', 2, 2] });
}
