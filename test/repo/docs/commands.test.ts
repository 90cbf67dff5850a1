/** Each command that a page, a message or a help text tells people to type exists, with its options. */
import type { Command } from 'commander';
import { expect, test } from 'vitest';

import { addCalls } from '../../../infra/cli/commands/api.ts';
import type { CliCommand } from '../../../infra/cli/cli.ts';
import { sourceFiles } from '../../../infra/generate/source-files.ts';
import { pages } from './support/pages.ts';
import { createSilentProgram } from '../../../infra/generate/reference/commands.ts';

/**
 * A command in a shell line, in the examples of a help, after a colon, or in quotes or brackets, up to where it ends. Tables leave
 * out the name of the program before `api`.
 */
const SAMPLE =
  /(?:(?:npx |^ +|: |["`(])leasehold |`(?=api ))([a-z](?:'[^'\n]*'|<[\w-]+>|\$\{[^}]*\}|[^'"`|#<>&;,()\n])*)/gm;

const program = createSilentProgram();
addCalls(program.commands.find((command) => command.name() === 'api') as CliCommand);

test('the commands in the docs and in messages exist, and so do their options', () => {
  const code = ['functions', 'shared', 'infra', 'migrations', 'docs/examples'].flatMap((folder) =>
    sourceFiles(folder, ['.ts', '.tsx', '.sql', '.yaml']),
  );
  const samples = [...pages(), ...sourceFiles('infra', ['.md']), ...code].flatMap(
    ({ path, text }) => [...text.matchAll(SAMPLE)].map(([, line = '']) => ({ path, line })),
  );
  expect(samples.filter(({ line }) => line.startsWith('api ')).length).toBeGreaterThan(20);
  const wrong = samples.map((sample) => ({ ...sample, problem: findProblem(sample.line) }));
  expect(wrong.filter(({ problem }) => problem !== undefined)).toEqual([]);
});

function findProblem(line: string): string | undefined {
  // In a message, a sentence may follow the command.
  const words: string[] = line.replace(/\.(\s.*)?$/, '').match(/'[^']*'|\S+/g) ?? [];
  let command: Command = program;
  while (command.commands.length > 0 && /^[a-z]/.test(words[0] ?? '')) {
    const name = words.shift();
    const inner = command.commands.find((one) => one.name() === name);
    if (inner === undefined) return `no command ${name}`;
    command = inner;
  }
  const known = [...command.options, ...program.options].map(({ long }) => long);
  const own = words.includes('--') ? words.slice(0, words.indexOf('--')) : words;
  const unknown = own.find((word) => /^--(?!help$)/.test(word) && !known.includes(word));
  return unknown && `no option ${unknown}`;
}
