/**
 * Bundles the dashboard's script and stylesheet from functions/dashboard/client into a module that the server imports.
 *
 * The module isn't checked in, so the npm scripts, the tests and wrangler all build it first. To build just the dashboard, use
 * `npm run dashboard`.
 */
import { createHash } from 'node:crypto';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { build } from 'esbuild';

import { ROOT } from './dev/state-folder.ts';

const CLIENT = 'functions/dashboard/client';
const DASHBOARD_MODULE = join(ROOT, 'functions/dashboard/built-files.ts');
const ENTRIES = [
  { in: `${CLIENT}/main.tsx`, out: 'dashboard' },
  { in: `${CLIENT}/styles/dashboard.css`, out: 'dashboard' },
];
/** The oldest browser versions that support both `light-dark()` and popovers (spring 2024). */
const TARGET = ['chrome123', 'firefox125', 'safari17.5'];

/** Builds the dashboard. Writes the module only if it has changed, to avoid triggering file watchers. */
export async function writeDashboard(): Promise<void> {
  const module = await buildDashboard();
  if (existsSync(DASHBOARD_MODULE) && readFileSync(DASHBOARD_MODULE, 'utf8') === module) return;
  writeFileSync(DASHBOARD_MODULE, module);
}

/**
 * Bundles the script and the stylesheet, and returns the source of a module that embeds them.
 *
 * @throws with esbuild's report if the build fails
 */
export async function buildDashboard(): Promise<string> {
  const { outputFiles } = await bundle();
  const files = outputFiles.map(({ path, text }) => [
    basename(path),
    {
      type: `text/${path.endsWith('.js') ? 'javascript' : 'css'}; charset=utf-8`,
      etag: `"${createHash('sha256').update(text).digest('base64url').slice(0, 27)}"`,
      text,
    },
  ]);
  return `/** Script and style of the dashboard, by name. \`npm run dashboard\` writes this file. */
export const DASHBOARD_FILES: Readonly<
  Record<string, { readonly type: string; readonly etag: string; readonly text: string }>
> = ${JSON.stringify(Object.fromEntries(files), null, 2)};
`;
}

/** Lists the dashboard's source files, relative to the repository root. */
export async function listDashboardInputs(): Promise<string[]> {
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

if (process.argv[1] === fileURLToPath(import.meta.url)) await writeDashboard();
