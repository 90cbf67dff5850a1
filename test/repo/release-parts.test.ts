/** Nothing of the release group is forgotten, and nothing runs twice. */
import { execFileSync } from 'node:child_process';
import { matchesGlob, relative } from 'node:path';
import { expect, test } from 'vitest';
import { parse } from 'yaml';

import { readIfPresent, ROOT } from '../../infra/generate/source-files.ts';

const lines = [...(readIfPresent('.ci/release-parts') ?? '').matchAll(/^(\w\S*) +(.+)$/gm)];
const argumentsOf = (start: string): string[][] =>
  lines
    .filter(([, , command]) => command.startsWith(start))
    .map(([, , command]) => command.slice(start.length).split(' '));
const runNode = (...args: string[]) =>
  execFileSync(process.execPath, args, { cwd: ROOT, encoding: 'utf8' });

test('each file with release tests is in one part', () => {
  const listed = runNode(
    'node_modules/vitest/vitest.mjs',
    'list',
    '--project=release*',
    '--filesOnly',
    '--json',
  );
  const files: string[] = JSON.parse(listed).map(({ file }) => relative(ROOT, file));
  const filters = argumentsOf('npm test -- --release ').flat();
  const countParts = (file) =>
    filters.filter((one) => file.includes(one) || matchesGlob(file, one)).length;
  expect(files.length).toBeGreaterThan(100);
  expect(files.filter((file) => countParts(file) !== 1)).toEqual([]);
});

test('each proof is in one part, at its full size', () => {
  const all = runNode('test/proofs/main.ts', '--help').match(/(?<=^ {2})\S+/gm) ?? [];
  const runs = argumentsOf('npm run prove -- ').flatMap((words) => {
    const names = words.filter((word) => all.includes(word));
    return names.map((name) => [name, ...words.slice(names.length)].join(' '));
  });
  const forms: Record<string, string[]> = {
    apps: ['apps --seeds 1000', 'apps --seeds 1000 --from 1001', 'apps --functions'],
    chaos: ['chaos --minutes 20 --failovers 0', 'chaos --failovers 50'],
    hunt: [],
    mutations: ['mutations --short'],
    sagas: ['sagas', 'sagas --faults'],
    simulation: ['simulation --seeds 250', 'simulation --seeds 250 --from 251'],
    steps: ['steps', 'steps --faults'],
  };
  expect(runs.toSorted()).toEqual(all.flatMap((name) => forms[name] ?? name).toSorted());
});

test('each benchmark is in one part', () => {
  const imported = (readIfPresent('test/bench/benches.ts') ?? '').match(
    /(?<=^import \{.* from '\.\/)[\w-]+(?=\.ts)/gm,
  );
  expect(
    argumentsOf('npm run bench -- ')
      .map(([name = '']) => name)
      .toSorted(),
  ).toEqual(imported?.toSorted());
});

test('the workflow runs each part', () => {
  const { jobs } = parse(readIfPresent('.github/workflows/ci.yml') ?? '');
  expect(jobs.release.strategy.matrix.part).toEqual([...new Set(lines.map(([, part]) => part))]);
});
