import { join } from 'node:path';
import { build, type BuildOptions } from 'esbuild';

import { ROOT } from '../../../infra/dev/state-folder.ts';
import type { App } from '../../hosts/package/support/app.ts';

/** Bundles a file of this repository with the package that is installed in `app`, and returns the code. */
export async function bundle(app: App, entry: string, options: BuildOptions): Promise<string> {
  const { outputFiles } = await build({
    ...options,
    entryPoints: [join(ROOT, entry)],
    bundle: true,
    write: false,
    format: 'esm',
    target: 'es2024',
    // Our tsconfig.json would lead to the sources. An alias is resolved in the working folder instead.
    tsconfigRaw: {},
    absWorkingDir: app.folder,
    alias: { ...options.alias, leasehold: 'leasehold' },
    // For the package's optional peers.
    nodePaths: [join(ROOT, 'node_modules')],
  });
  return outputFiles[0]?.text ?? '';
}
