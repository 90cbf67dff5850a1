/**
 * `npm run service` runs this script. It writes `dist/service/`, the folder that `sam build` builds the service from.
 *
 * SAM installs only `dependencies`, but the service also needs esbuild, Hono, zod and our optional peer dependencies. If our main
 * `package.json` listed those as dependencies, every app would install them. So the folder gets its own `package.json`.
 */
import { cpSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { readManifest, ROOT } from '../dev/state-folder.ts';

const folder = join(ROOT, 'dist/service');
const { dependencies, devDependencies, peerDependencies } = readManifest();
const more = Object.entries(devDependencies).filter(
  ([name]) => name in peerDependencies || ['esbuild', 'hono', 'zod'].includes(name),
);
const manifest = {
  name: 'leasehold-service',
  private: true,
  type: 'module',
  dependencies: { ...dependencies, ...Object.fromEntries(more) },
  allowScripts: { esbuild: true },
};

rmSync(folder, { recursive: true, force: true });
for (const name of ['functions', 'shared', 'package-lock.json']) {
  cpSync(join(ROOT, name), join(folder, name), { recursive: true });
}
writeFileSync(join(folder, 'package.json'), JSON.stringify(manifest, null, 2));
