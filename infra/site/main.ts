/** `npm run docs`: serves the documentation site. With `--build`, it writes the site to infra/site/dist/site instead. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, rmSync, watch, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { parseArgs } from 'node:util';

import { installPackages } from '../dev/install-packages.ts';
import { ROOT } from '../dev/state-folder.ts';
import { collectSite } from './pages.ts';
import { writeTypeScriptReference } from './typescript-reference.ts';

const SITE = join(ROOT, 'infra/site');
const SOURCE = join(SITE, 'dist/pages');
const WATCHED = ['.', 'guides', 'run', 'reference', 'internals'];

const { values } = parseArgs({
  options: {
    build: { type: 'boolean', default: false },
    /** The path under which the site will be served, such as `/leasehold/`. */
    base: { type: 'string', default: '/' },
    port: { type: 'string', default: '5173' },
  },
});

installPackages('infra/site', console.log);
writeTypeScriptReference();
rmSync(SOURCE, { recursive: true, force: true });
const { files, plainPages } = collectSite();
write(SOURCE, files);
if (values.build) {
  await runVitePress(['build', `--base=${values.base}`]);
  // Publish the raw Markdown pages too, because llms.txt links to them.
  write(join(SITE, 'dist/site'), plainPages);
  console.log('The site is in infra/site/dist/site.');
} else {
  for (const folder of WATCHED) watch(join(ROOT, 'docs', folder), writeChanges).unref();
  await runVitePress(['dev', '--host=127.0.0.1', `--port=${values.port}`]);
}

function writeChanges(): void {
  try {
    const changed = [...collectSite().files].filter(
      ([path, content]) => typeof content === 'string' && content !== files.get(path),
    );
    for (const [path, content] of changed) files.set(path, content);
    write(SOURCE, changed);
  } catch (error) {
    console.error((error as Error).message); // for example, a link that is still being typed
  }
}

function write(folder: string, entries: Iterable<readonly [string, string | Buffer]>): void {
  for (const [path, content] of entries) {
    mkdirSync(dirname(join(folder, path)), { recursive: true });
    writeFileSync(join(folder, path), content);
  }
}

async function runVitePress(args: readonly string[]): Promise<void> {
  const program = join(SITE, 'node_modules/vitepress/bin/vitepress.js');
  const child = spawn(process.execPath, [program, ...args], { cwd: SITE, stdio: 'inherit' });
  for (const signal of ['SIGINT', 'SIGTERM'] as const) process.on(signal, () => child.kill(signal));
  const [code] = (await once(child, 'exit')) as [number | null];
  if (code !== 0) process.exit(code ?? 1);
}
