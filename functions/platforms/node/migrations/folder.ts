import { existsSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';

const BUNDLED =
  'Leasehold cannot find its SQL files, which a bundler leaves out. Mark "leasehold/migrate" as ' +
  'external and deploy the package, or run "npx leasehold migrate" before you deploy.';

/**
 * Finds the `migrations/` folder at the root of this repository or of the installed package. It searches upward, because compiled
 * files may be nested more deeply than their sources. It looks for `migrations/routines`, so that it doesn't pick up an app's own
 * `migrations` folder.
 */
export function migrationsFolder(): string {
  // A CommonJS bundle has no `import.meta.url`.
  if (!import.meta.url) throw new Error(BUNDLED);
  let top = dirname(fileURLToPath(import.meta.url));
  while (!existsSync(join(top, 'migrations', 'routines'))) {
    if (top === dirname(top)) throw new Error(BUNDLED);
    top = dirname(top);
  }
  return join(top, 'migrations');
}
