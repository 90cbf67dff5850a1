import { readdirSync, readFileSync } from 'node:fs';
import { join, relative } from 'node:path';
import { fileURLToPath } from 'node:url';

export const ROOT = fileURLToPath(new URL('../..', import.meta.url));

/** Folders created by tools, which are skipped when listing source files. */
const MADE = new Set(['node_modules', '.git', '.wrangler', '.leasehold', 'dist', 'coverage']);
const TYPESCRIPT_REFERENCE = join(ROOT, 'docs/reference/typescript');

export interface SourceFile {
  /** The path relative to the project root, with forward slashes. */
  readonly path: string;
  readonly text: string;
}

/** Returns all files under `folder` whose names end in one of `endings`. */
export function sourceFiles(folder: string, endings: readonly string[]): SourceFile[] {
  return walk(join(ROOT, folder))
    .filter((path) => endings.some((ending) => path.endsWith(ending)))
    .map((path) => ({
      path: relative(ROOT, path).replaceAll('\\', '/'),
      text: readFileSync(path, 'utf8'),
    }))
    .sort((left, right) => left.path.localeCompare(right.path));
}

/** Returns the text of a file, or `undefined` when it does not exist. */
export function readIfPresent(path: string): string | undefined {
  try {
    return readFileSync(join(ROOT, path), 'utf8');
  } catch {
    return undefined;
  }
}

function walk(folder: string): string[] {
  let entries;
  try {
    entries = readdirSync(folder, { withFileTypes: true });
  } catch {
    return [];
  }
  return entries
    .filter(({ name }) => !MADE.has(name) && join(folder, name) !== TYPESCRIPT_REFERENCE)
    .flatMap((entry) =>
      entry.isDirectory() ? walk(join(folder, entry.name)) : [join(folder, entry.name)],
    );
}
