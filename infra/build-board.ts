/**
 * Builds script and style of the board from functions/board/client into a module that the server imports.
 *
 * Git ignores that module. The npm scripts, the tests and wrangler build it first. `npm run board` builds only the board.
 */
import { createHash } from 'node:crypto';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { build } from 'esbuild';

import { ROOT } from './dev/state-folder.ts';

const CLIENT = 'functions/board/client';
const BOARD_MODULE = join(ROOT, 'functions/board/built-files.ts');
const ENTRIES = [
  { in: `${CLIENT}/main.tsx`, out: 'board' },
  { in: `${CLIENT}/styles/board.css`, out: 'board' },
];
/** The first versions with `light-dark()` and popovers, from spring 2024. */
const TARGET = ['chrome123', 'firefox125', 'safari17.5'];

/** Builds the board. Writes the module only if it has changed, so that file watchers stay quiet. */
export async function writeBoard(): Promise<void> {
  const module = await buildBoard();
  if (existsSync(BOARD_MODULE) && readFileSync(BOARD_MODULE, 'utf8') === module) return;
  writeFileSync(BOARD_MODULE, module);
}

/**
 * Bundles the script and the style, and returns the text of the module that holds them.
 *
 * @throws with esbuild's report if the build fails
 */
export async function buildBoard(): Promise<string> {
  const { outputFiles } = await bundle();
  const files = outputFiles.map(({ path, text }) => [
    basename(path),
    {
      type: `text/${path.endsWith('.js') ? 'javascript' : 'css'}; charset=utf-8`,
      etag: `"${createHash('sha256').update(text).digest('base64url').slice(0, 27)}"`,
      text,
    },
  ]);
  return `/** Script and style of the board, by name. \`npm run board\` writes this file. */
export const BOARD_FILES: Readonly<
  Record<string, { readonly type: string; readonly etag: string; readonly text: string }>
> = ${JSON.stringify(Object.fromEntries(files), null, 2)};
`;
}

/** The files that the board is built from, relative to the root. */
export async function listBoardInputs(): Promise<string[]> {
  return Object.keys((await bundle()).metafile.inputs);
}

function bundle() {
  return build({
    absWorkingDir: ROOT,
    entryPoints: ENTRIES,
    outdir: ROOT,
    bundle: true,
    write: false,
    metafile: true,
    format: 'esm',
    charset: 'utf8',
    target: TARGET,
    minify: true,
    legalComments: 'eof',
    jsx: 'automatic',
    jsxImportSource: 'preact',
    define: { 'process.env.NODE_ENV': '"production"' },
    logLevel: 'silent',
  });
}

if (process.argv[1] === fileURLToPath(import.meta.url)) await writeBoard();
