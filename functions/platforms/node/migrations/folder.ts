import { existsSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';

/**
 * Finds `migrations/`: at the top of this repository, or of the installed package. The compiled code may lie deeper in the
 * package than its sources do here. An app can have a folder of the same name, so the routines must be inside.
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
