/**
 * The crash tests of the queue, and the boundary tests of the outbox. Each stands beside the other tests of its subject, so a table
 * in docs/internals/requirements.md names its file, and its title has a label such as `crash test (a)`.
 */
import { readIfPresent } from '../../infra/generate/source-files.ts';

export const TEST_LISTS = ['crash', 'boundary'] as const;

interface Row {
  readonly label: string;
  readonly files: readonly string[];
}

/** Returns the rows of the list's table. */
export function readTestList(name: (typeof TEST_LISTS)[number]): Row[] {
  const sections = readIfPresent('docs/internals/requirements.md')?.split(/^## /m);
  const section = sections?.find((text) => text.startsWith(`The ${name} tests`)) ?? '';
  return [...section.matchAll(/^\| (\(\w\)) .*/gm)].map(([row, letter]) => ({
    label: `${name} test ${letter}`,
    files: row.match(/test\/[\w/.-]+\.ts/g) ?? [],
  }));
}
