import type { Argument, Command } from 'commander';

import { createProgram } from '../../cli/program.ts';
import type { Terminal } from '../../cli/terminal.ts';
import { markdownTable } from '../../site/markdown.ts';
import { sections, sentence } from './table.ts';

/** A minimal stub is enough, because nothing is printed. */
const NO_TERMINAL = { out: () => undefined, err: () => undefined, env: {} } as unknown as Terminal;

/** Creates the CLI program without any output, so that its commands can be inspected. */
export function createSilentProgram(): Command {
  return createProgram(NO_TERMINAL, false, () => undefined);
}

/** Builds the tables of CLI commands, grouped the same way as in the help text. */
export function commandTables(): string {
  const groups = Map.groupBy(createSilentProgram().commands, (command) => command.helpGroup());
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
