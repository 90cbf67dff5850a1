import type { Argument, Command } from 'commander';

import { groupBy } from '../../../shared/lib/collections.ts';
import { createProgram } from '../../cli/program.ts';
import type { Terminal } from '../../cli/terminal.ts';
import { markdownTable } from '../../site/markdown.ts';
import { sections, sentence } from './table.ts';

/** Nothing is printed, so nothing else of a terminal is needed. */
const NO_TERMINAL = { out: () => undefined, err: () => undefined, env: {} } as unknown as Terminal;

/** The program, to look at its commands. */
export function createSilentProgram(): Command {
  return createProgram(NO_TERMINAL, false, () => undefined);
}

/** The commands of the command line, in the groups of its help. */
export function commandTables(): string {
  const groups = groupBy(createSilentProgram().commands, (command) => command.helpGroup());
  return sections(
    [...groups].map(([heading, commands]) => [
      heading.replace(/:$/, ''),
      markdownTable(['command', 'what it does'], commands.map(rowOf)),
    ]),
  );
}

function rowOf(command: Command): string[] {
  const call = [command.name(), ...command.registeredArguments.map(argumentText)].join(' ');
  return [`\`${call}\``, sentence(command.description())];
}

function argumentText(argument: Argument): string {
  const name = argument.name() + (argument.variadic ? '…' : '');
  return argument.required ? `<${name}>` : `[${name}]`;
}
