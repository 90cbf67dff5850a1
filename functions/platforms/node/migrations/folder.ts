import { existsSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';

/**
 * Finds the `migrations/` folder at the root of this repository or of the installed package. It searches upward, because compiled
 * files may be nested more deeply than their sources. It looks for `migrations/routines`, so that it doesn't pick up an app's own
 * `migrations` folder.
 */
export function migrationsFolder(): string {
  let top = dirname(fileURLToPath(import.meta.url));
  while (!existsSync(join(top, 'migrations', 'routines'))) {
    if (top === dirname(top)) {
      throw new Error('The package\'s "migrations" folder is missing. Reinstall the package.');
    }
    top = dirname(top);
  }
  return join(top, 'migrations');
}
