/** Invented releases: this checkout with other SQL. */
import { cpSync, existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { build } from 'esbuild';

import { openStateFolder, ROOT } from '../../../../infra/dev/state-folder.ts';
import type { migrate, migrationSql } from '../../../../infra/migrate.ts';

const MIGRATION = '9000_rehearsal.sql';

/** By the path in `migrations/`. A new file begins empty. */
type Edits = Readonly<Record<string, (text: string) => string>>;

const NEXT: Edits = {
  [MIGRATION]: () => readFileSync(new URL(MIGRATION, import.meta.url), 'utf8'),
  'routines/leases/claim.sql': (text) =>
    addParameter(addColumn(text), 'p_rehearsal int default null'),
  'routines/leases/claim_as_app.sql': (text) =>
    addParameter(addColumn(text), 'p_rehearsal int default null'),
  'routines/lifecycle/start_leases.sql': addColumn,
  'routines/escalation/claim_as_person.sql': addColumn,
  'routines/leases/complete.sql': (text) => addParameter(text, 'out rehearsal int'),
};

/** New columns, an index, a changed composite type, and new signatures for `claim` and `complete`. */
export const createNextRelease = (): Promise<NextRelease> => createRelease(NEXT);

/** The release after that, which only mends a routine. */
export const createPatchRelease = (): Promise<NextRelease> =>
  createRelease({
    ...NEXT,
    '9001_mend.sql': () => '-- Mends leasehold.many_entries.\n',
    'routines/leases/claim_watermarks.sql': (text) => text.replace('return 200;', 'return 201;'),
  });

export interface NextRelease {
  readonly migrate: typeof migrate;
  readonly migrationSql: typeof migrationSql;
  /** Of the module, for another process. */
  readonly url: string;
  /** Deletes its files. */
  remove(): void;
}

/** Writes the release inside the checkout, so that its migrator finds the installed packages. */
export async function createRelease(edits: Edits): Promise<NextRelease> {
  const folder = mkdtempSync(join(openStateFolder().path, 'next-release-'));
  const migrations = join(folder, 'migrations');
  cpSync(join(ROOT, 'migrations'), migrations, { recursive: true });
  for (const [path, edit] of Object.entries(edits)) {
    const file = join(migrations, path);
    const text = existsSync(file) ? readFileSync(file, 'utf8') : '';
    if (edit(text) === text) throw new Error(`The invented change no longer fits ${path}.`);
    writeFileSync(file, edit(text));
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
    url: pathToFileURL(outfile).href,
    remove: () => rmSync(folder, { recursive: true, force: true }),
  };
}

function addParameter(text: string, parameter: string): string {
  return text.replace(/^(create or replace function .*?)(\n\)\n)/ms, `$1,\n  ${parameter}$2`);
}

/** Extends each select list that makes a `claimed_job`. */
function addColumn(text: string): string {
  return text
    .replaceAll('has_steps is true\n', 'has_steps is true, j.rehearsal\n')
    .replaceAll(', has_steps\n', ', has_steps, rehearsal\n');
}
