import { Command } from 'commander';

import type { Cli, GlobalOptions } from './cli.ts';
import { usageError } from './cli-error.ts';
import { didYouMean } from './did-you-mean.ts';
import { wholeId } from './whole-id.ts';

/** Adds commands to the program. */
export type Register = (program: CliCommand) => void;

/** A command whose action gets a `Cli`. Its subcommands are of the same class. */
export class CliCommand extends Command {
  readonly #open: (options: GlobalOptions) => Cli;

  constructor(name: string | undefined, open: (options: GlobalOptions) => Cli) {
    super(name);
    this.#open = open;
  }

  override createCommand(name?: string): CliCommand {
    return new CliCommand(name, this.#open);
  }

  /** Adds the subcommand `list`, which also runs if no subcommand is named. */
  listCommand(): CliCommand {
    // Commander would pass a misspelt subcommand to `list`, and report "too many arguments".
    this.hook('preSubcommand', () => {
      const [given = 'list'] = this.args;
      const names = this.commands.map((command) => command.name());
      if (given.startsWith('-') || names.includes(given)) return;
      const remedy = didYouMean(given, names) || ' See: leasehold --help';
      throw usageError(`Unknown command "${this.name()} ${given}".${remedy}`);
    });
    return this.command('list', { isDefault: true });
  }

  /**
   * Sets the action of the command. It gets the arguments of the command, and then its options. If the first argument is named
   * `job`, a short id arrives as the whole id.
   */
  runs<Given extends unknown[]>(action: (cli: Cli, ...given: Given) => Promise<void>): this {
    return this.action(async (...given: Given) => {
      const cli = this.#open(this.optsWithGlobals());
      if (this.registeredArguments[0]?.name() === 'job' && typeof given[0] === 'string') {
        given[0] = await wholeId(cli, given[0]);
      }
      await action(cli, ...given);
    });
  }
}
