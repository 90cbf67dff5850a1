/**
 * The command line: `npx leasehold <command>`.
 *
 * main.ts wraps the process in a `Terminal` and passes it to `runCommandLine`. Tests pass a fake terminal instead.
 * 1. `createProgram` registers the commands. Only the everyday and setup commands are handwritten (commands/).
 *    `leasehold api <call>` covers everything else, and is derived from the API's `operation()` definitions (commands/api.ts).
 * 2. Commander parses the arguments (options.ts).
 * 3. The command's action receives a `Cli` (cli.ts), which has an HTTP API client (connection.ts) and functions for printing text
 *    or JSON.
 * 4. If the action throws, `reportError` prints the error and chooses the exit code (errors.ts).
 *
 * Most commands only call the HTTP API. `dashboard`, `migrate`, `adopt`, `rename-app`,
 * `remove-listener` and `doctor` connect to Postgres, and `dev` starts a Postgres server.
 * Those commands load their code lazily, to keep startup fast.
 *
 * Job data is untrusted. Always print it through `printable` or `table` (terminal.ts), which escape control characters.
 */
import { CommanderError } from 'commander';

import { LeaseholdApiError } from '../../shared/client/connection.ts';
import { errorFields, LeaseholdError } from '../../shared/lib/errors.ts';
import type { FieldProblem } from '../../shared/lib/errors.ts';
import { readManifest } from '../dev/state-folder.ts';
import { CliCommand, usesColour, openCli } from './cli.ts';
import type { GlobalOptions, Register } from './cli.ts';
import { enqueueCommand } from './commands/enqueue.ts';
import { eventCommands } from './commands/events.ts';
import { jobCommands } from './commands/jobs.ts';
import { listEventsCommand } from './commands/published-events.ts';
import { queueCommands } from './commands/queues.ts';
import { rerunCommand } from './commands/rerun.ts';
import { retryCommands } from './commands/retry.ts';
import { setupCommands } from './commands/setup.ts';
import { wakeCommand } from './commands/wake.ts';
import { CliError, errorCode, errorMessage, EXIT, usageError } from './errors.ts';
import type { ExitCode } from './errors.ts';
import { painter, printable, printableJson } from './terminal.ts';
import type { Terminal } from './terminal.ts';

const GROUPS: readonly (readonly [heading: string, commands: readonly Register[]])[] = [
  ['Jobs:', [enqueueCommand, jobCommands, retryCommands, rerunCommand]],
  ['Events:', [eventCommands, listEventsCommand]],
  ['Queues:', [queueCommands]],
  ['Everything else:', [apiCommand]],
  ['Your app:', [setupCommands, wakeCommand]],
];

const HELP = `
For <job>, pass the full id or its last 8 characters.

Environment
  LEASEHOLD_URL    URL where your app serves Leasehold, such as https://shop.example.com/leasehold
  LEASEHOLD_TOKEN  a bearer token. You need neither in the folder where "leasehold dev" runs your app
  NO_COLOR         if set, disables colored output

Exit codes
  ${EXIT.done} done   ${EXIT.failed} rejected or failed   ${EXIT.usage} usage error   ${EXIT.notFound} not found   ${EXIT.noResponse} no response, outcome unknown   ${EXIT.timeUp} --wait timed out

Examples
  leasehold enqueue email.welcome '{"to":"ada@example.com"}' --wait 30
  leasehold list cus_4711 --state dead
  leasehold retry --error gateway_auth --reason 'Renewed the API key.'
  leasehold api put-queue emails --concurrency 5`;

/** The maximum width of help text, because longer lines are hard to read. */
const HELP_COLUMNS = 100;

/** Runs one command and returns its exit code. `args` doesn't include the program name. */
export async function runCommandLine(args: readonly string[], terminal: Terminal): Promise<number> {
  let code: number = EXIT.done;
  // Ignore the arguments after `--`, because they belong to another program.
  const own = args.includes('--') ? args.slice(0, args.indexOf('--')) : args;
  const json = own.includes('--json');
  const program = createProgram(terminal, json, (ended) => {
    code = ended;
  });
  // Don't define the global `--version` option for `leasehold api`, because some API calls have their own `--version`. Commander
  // matches global options anywhere on the command line, so the global option would always win.
  if (!own.includes('api')) {
    program.version(readManifest().version, '--version', 'print the package version');
  }
  try {
    await program.parseAsync([...args], { from: 'user' });
    return code;
  } catch (error) {
    if (error instanceof CommanderError) {
      if (error.exitCode === 0) return EXIT.done;
      return json ? reportError(terminal, { json }, usageError(error.message)) : EXIT.usage;
    }
    return reportError(terminal, program.opts<GlobalOptions>(), error);
  }
}

/**
 * Creates the program with all commands.
 *
 * @param json whether to print errors as JSON
 * @param endWith called when a command sets its exit code without throwing an error
 */
export function createProgram(
  terminal: Terminal,
  json: boolean,
  endWith: (code: number) => void,
): CliCommand {
  const program = new CliCommand('leasehold', (options) => openCli(terminal, options, endWith))
    .description('Manage background jobs, queues and schedules in your Postgres database.')
    .usage('<command> [options]')
    .option('--json', 'print the result as JSON')
    .option('--env-file <file>', 'read variables from this file, such as .env')
    .option('--url <url>', 'overrides LEASEHOLD_URL')
    .option('--token-file <file>', 'read the token from this file instead of LEASEHOLD_TOKEN')
    .option('--no-color', 'disable colored output')
    .addHelpText('after', HELP)
    .configureHelp({ showGlobalOptions: true })
    .configureOutput({
      writeOut: terminal.out,
      // With --json, silence Commander's error output, because `reportError` prints the error as JSON instead.
      writeErr: json ? () => undefined : terminal.err,
      getOutHelpWidth: () => Math.min(terminal.columns ?? HELP_COLUMNS, HELP_COLUMNS),
      getErrHelpWidth: () => HELP_COLUMNS,
      getOutHasColors: () => false,
      getErrHasColors: () => false,
      outputError: (text, write) => write(printable(text.trimEnd()).replaceAll('\\n', '\n') + '\n'),
    })
    .showHelpAfterError('(for more, use leasehold --help, or --help after a command)')
    .helpCommand(false)
    .exitOverride();
  for (const [heading, commands] of GROUPS) {
    program.commandsGroup(heading);
    for (const register of commands) register(program);
  }
  return program;
}

/** Adds the `api` command. Its subcommands are loaded lazily, because they import the entire API. */
function apiCommand(program: CliCommand): void {
  const api = program
    .command('api')
    .description('call any HTTP API endpoint; omit the call to list them all')
    .argument('[call]');
  program.hook('preSubcommand', async (_, command) => {
    if (command !== api) return;
    const { addCalls, listCalls } = await import('./commands/api.ts');
    addCalls(api, program.args[1]);
    // A bare `leasehold api` lists the API calls. Register that action only if there are no more arguments. Otherwise Commander
    // would pass a misspelled subcommand to the action as an argument, instead of suggesting the right name.
    if (program.args.length === 1) api.runs(async (cli) => listCalls(cli, api));
  });
}

/** Prints an error and returns the exit code for it. */
function reportError(terminal: Terminal, options: GlobalOptions, error: unknown): ExitCode {
  const { exitCode, ...document } = describeError(error);
  if (options.json === true) {
    terminal.err(`${printableJson({ error: document })}\n`);
    return exitCode;
  }
  const paint = painter(usesColour(terminal, options, 'err'));
  const { message, code, problems, stack, request_id: requestId } = document;
  const lines = [
    `${paint('error', 'red')} ${printable(message)}`,
    ...problems.map(({ path, message: text }) => `  ${printable(path)}: ${printable(text)}`),
    ...(stack ? stack.split('\n').map((frame) => `  ${printable(frame)}`) : []),
    ...(requestId === undefined ? [] : [`  code ${code}, request ${printable(requestId)}`]),
  ];
  terminal.err(lines.map((line) => `${line}\n`).join(''));
  return exitCode;
}

interface ErrorReport {
  readonly exitCode: ExitCode;
  readonly code: string;
  readonly message: string;
  /** The stack trace. Only set for unexpected errors. */
  readonly stack?: string;
  readonly status?: number;
  readonly request_id?: string | undefined;
  readonly problems: readonly FieldProblem[];
}

function describeError(error: unknown): ErrorReport {
  let message = errorMessage(error);
  if (error instanceof LeaseholdApiError) {
    const { code, status, requestId, problems } = error;
    if (code === 'no_response') message += causeText(error);
    return { exitCode: toExitCode(error), code, message, status, request_id: requestId, problems };
  }
  if (error instanceof CliError || error instanceof LeaseholdError) {
    const exitCode = error instanceof CliError ? error.exitCode : EXIT.failed;
    return { exitCode, code: error.code, message, problems: error.problems };
  }
  const stack = String(errorFields(error)['stack'] ?? '');
  return { exitCode: EXIT.failed, code: 'internal_error', message, stack, problems: [] };
}

function toExitCode({ code }: LeaseholdApiError): ExitCode {
  if (code === 'no_response') return EXIT.noResponse;
  return code === 'not_found' ? EXIT.notFound : EXIT.failed;
}

/** Formats the reason why a request got no response, such as ` (ECONNREFUSED)`. */
function causeText({ cause }: Error): string {
  const inner = cause instanceof Error && cause.cause instanceof Error ? cause.cause : cause;
  return inner instanceof Error ? ` (${errorCode(inner) ?? inner.message})` : '';
}
