/** Reads the databases that `write.ts` has stored, one for each release. */
import { readdirSync, readFileSync } from 'node:fs';
import { brotliDecompressSync } from 'node:zlib';

/** The file's ending makes `1.0.0` sort after its candidates. */
const byVersion = new Intl.Collator('en', { numeric: true }).compare;

/** Oldest first. */
export const RELEASES: readonly string[] = readdirSync(import.meta.dirname)
  .toSorted(byVersion)
  .flatMap((file) => /^(.+)\.sql\.br$/.exec(file)?.[1] ?? []);

export function readDump(release: string): string {
  return brotliDecompressSync(
    readFileSync(new URL(`${release}.sql.br`, import.meta.url)),
  ).toString();
}

const MIGRATION_ROW =
  /^INSERT INTO leasehold\.migrations VALUES \(\d+, '(\w+)', '(\w+)', \d+, (?:NULL|'(\w+)')/gm;

/** Returns the hashes that a release's `migrate` stored for its migrations and its routines. */
export function readHashes(release: string) {
  const rows = [...readDump(release).matchAll(MIGRATION_ROW)].toSorted(([a], [b]) =>
    byVersion(a, b),
  );
  return { migrations: rows.map(([, name, hash]) => ({ name, hash })), routines: rows.at(-1)?.[3] };
}
