import { readFileSync } from 'node:fs';
import type { TestProject } from 'vitest/node';

import { installShop } from '../../../hosts/support/host.ts';
import { chromiumBinary } from './chromium-binary.ts';

declare module 'vitest' {
  interface ProvidedContext {
    /** The folder of the shop, with the packed package installed. */
    shop: string;
  }
}

/** Installs the shop once for all tests in a browser. A run without such tests installs nothing. */
export default async function setup(project: TestProject): Promise<(() => void) | undefined> {
  const isNeeded = project.vitest.state
    .getPaths()
    .some((path) => path.includes('/dashboard/browser/'));
  if (!isNeeded || chromiumBinary() === undefined) return undefined;
  const main = readFileSync(
    new URL('../../../hosts/acceptance/app/node.ts', import.meta.url),
    'utf8',
  );
  const app = await installShop({ 'main.ts': main });
  project.provide('shop', app.folder);
  return () => app.remove();
}
