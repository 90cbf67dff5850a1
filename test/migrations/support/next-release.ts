/** An invented next release: this checkout with one more migration, and with new signatures for `claim` and `complete`. */
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { build } from 'esbuild';

import { openStateFolder, ROOT } from '../../../infra/dev/state-folder.ts';
import type { migrate, migrationSql } from '../../../infra/migrate.ts';

const MIGRATION = '9000_rehearsal.sql';
/** The new last parameter of each routine: an argument for one, and a result column for the other. */
const NEW_PARAMETERS = { claim: 'p_rehearsal int default null', complete: 'out rehearsal int' };

export interface NextRelease {
  readonly migrate: typeof migrate;
  readonly migrationSql: typeof migrationSql;
  /** Deletes its files. */
  remove(): void;
}

/** Writes the release inside the checkout, so that its migrator finds the installed packages. */
export async function createNextRelease(): Promise<NextRelease> {
  const folder = mkdtempSync(join(openStateFolder().path, 'next-release-'));
  const migrations = join(folder, 'migrations');
  cpSync(join(ROOT, 'migrations'), migrations, { recursive: true });
  cpSync(new URL(MIGRATION, import.meta.url), join(migrations, MIGRATION));
  for (const [name, parameter] of Object.entries(NEW_PARAMETERS)) {
    const file = join(migrations, 'routines', 'leases', `${name}.sql`);
    writeFileSync(file, addParameter(readFileSync(file, 'utf8'), name, parameter));
  }
  // A migrator uses the `migrations/` that is nearest to its own file.
  const outfile = join(folder, 'migrate.mjs');
  await build({
    entryPoints: [join(ROOT, 'infra/migrate.ts')],
    outfile,
    bundle: true,
    packages: 'external',
    format: 'esm',
    platform: 'node',
  });
  const migrator = (await import(pathToFileURL(outfile).href)) as Omit<NextRelease, 'remove'>;
  return {
    ...migrator,
    remove: () => rmSync(folder, { recursive: true, force: true }),
  };
}

/** Postgres cannot replace a function by one with other parameters, so the new text first retires the old function. */
function addParameter(text: string, name: string, parameter: string): string {
  const [, head, rest] = /^(create or replace function .*?)(\n\)\n.*)/ms.exec(text) ?? [];
  if (head === undefined) throw new Error(`Cannot find the parameters in ${name}.sql.`);
  return `do $$ begin
  if pg_get_function_arguments(to_regproc('leasehold.${name}')) not like '%rehearsal%' then
    alter function leasehold.${name} rename to retired_${name};
  end if;
end $$;
${head},
  ${parameter}${rest}`;
}
