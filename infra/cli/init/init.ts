/** `leasehold init` shows the plan (plan.ts), asks for confirmation, writes the files, and prints the next steps. */
import { spawnSync } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

import { guessPort, usesHttps } from '../../dev/dev.ts';
import type { Cli } from '../cli.ts';
import { EXIT, rejected, usageError } from '../errors.ts';
import { printable } from '../terminal.ts';
import type { Formatter } from './app.ts';
import { planInit } from './plan.ts';
import type { Change } from './draft-files.ts';
import type { SetUp } from './plan.ts';
import { HOST_NAMES } from './recipes.ts';
import type { Host, UnknownHost } from './recipes.ts';

const FORMAT_TIMEOUT_MS = 30_000;
const UNFINISHED = 'The setup is not finished, because init never edits your code.';

export interface InitOptions {
  readonly yes?: boolean;
  readonly host?: string;
}

export async function init(cli: Cli, { yes, ...options }: InitOptions): Promise<void> {
  const { folder, env, ask, out, err } = cli.terminal;
  let host = options.host === undefined ? undefined : toHost(options.host);
  let plan = planInit(folder, host);
  while ('found' in plan) {
    host = await askForHost(cli, plan);
    plan = planInit(folder, host);
  }
  if ('setUpIn' in plan) return reportSetUp(cli, plan);

  const { stack, changes, formatter, lintCommand, command, route, notes } = plan;
  const shown = changes.map((change) => showChange(cli, change));
  // List manual edits (the multiline notes) under their own heading, because they are easy to miss among other notes.
  const edits = notes.filter((note) => note.includes('\n'));
  shown.push(...notes.filter((note) => !edits.includes(note)));
  if (edits.length > 0) shown.push('', cli.paint('Manual steps:', 'yellow'), ...edits);
  (cli.json ? err : out)([`Recipe: ${stack}\n`, ...shown, '', ''].join('\n'));
  if (!yes) {
    if (ask === undefined)
      throw usageError('Nothing has changed. To apply these changes, add --yes.');
    // An empty answer must mean no, because Ctrl-C also produces an empty answer.
    if (!/^y(?:es)?$/i.test((await ask('Apply these changes? [y/N] ')).trim()))
      throw rejected('declined', 'Nothing has changed.');
    if (JSON.stringify(planInit(folder, host)) !== JSON.stringify(plan))
      throw rejected(
        'app_changed',
        'Your files changed while init was waiting. Run the command again.',
      );
  }

  for (const { action, path, text } of changes) {
    if (action === 'by hand') continue;
    mkdirSync(dirname(join(folder, path)), { recursive: true });
    writeFileSync(join(folder, path), text, { flag: action === 'create' ? 'wx' : 'w' });
  }
  const created = changes.filter(({ action }) => action === 'create').map(({ path }) => path);
  if (formatter && created.length > 0 && !format(folder, formatter, created))
    err(`${formatter.name} failed, so format the new files yourself.\n`);

  const server = { command: command.split(' -- ')[1]?.split(' ') ?? [], folder, env };
  const signUp = `curl ${usesHttps(server) ? '-k https://' : ''}localhost:${guessPort(server)}${route} -H 'content-type: application/json' -d '{"email":"ada@example.com"}'`;
  const byHand = changes.filter(({ action }) => action === 'by hand').map(({ path }) => path);
  const tasks = [
    ...(byHand.length > 0 ? [`Merge the lines above into your ${byHand.join(' and ')}.`] : []),
    ...(edits.length > 0 ? ['Do what "Manual steps" lists.'] : []),
  ];
  if (formatter && tasks.length > 0) tasks.push(`Run ${formatter.name} on the code that you edit.`);
  // Without those lines no job would run, so a script or an agent must not take this for success.
  if (byHand.length > 0) cli.endWith(EXIT.failed);
  const next = `${byHand.length > 0 ? `${UNFINISHED} ` : ''}${tasks.join(' ')} Then start`;
  cli.print(
    { stack, changes, commands: [command, signUp] },
    () => `${tasks.length === 0 ? 'Done. Start' : next} your app:
  ${command}
In a second terminal, add a job (change the port if your app uses a different one):
  ${signUp}
If the response is not "Check your inbox.", add -i to see why. A redirect, 401 or 403 means that your auth check is blocking ${route}.
The job prints "Welcome" and then sleeps. Stop your app with Ctrl-C and restart it, and the job resumes.
${lintCommand ? `Before you commit, apply your lint rules to the new code${formatter ? `, and run ${formatter.name} after that` : ''}:\n  ${lintCommand}\n` : ''}`,
  );
}

async function askForHost({ terminal: { ask } }: Cli, { found }: UnknownHost): Promise<Host> {
  const reason =
    found.length === 0
      ? "This app's files don't say where it will run."
      : `This app's files point to several hosts: ${found.join(', ')}.`;
  const choices = `${HOST_NAMES.join(', ')} ("server" is a long-running process, such as a container)`;
  if (ask === undefined)
    throw usageError(
      `${reason} Nothing has changed. Run init again with --host and one of: ${choices}. To apply its changes, also add --yes.`,
    );
  const answer = (await ask(`${reason}\nChoose one of: ${choices}.\nHost: `)).trim();
  if (answer === '') throw rejected('declined', 'Nothing has changed.');
  return toHost(answer);
}

function toHost(name: string): Host {
  const host = HOST_NAMES.find((one) => one === name.toLowerCase());
  if (host === undefined)
    throw usageError(`The host must be one of: ${HOST_NAMES.join(', ')}. Nothing has changed.`);
  return host;
}

function reportSetUp(cli: Cli, { setUpIn, missing }: SetUp): void {
  const found = `${printable(setUpIn)} already calls leasehold(). Nothing has changed.`;
  const rest = missing.map(
    (change) =>
      `${showChange(cli, change)}\n${UNFINISHED} Merge the lines above into your ${change.path}.`,
  );
  if (missing.length > 0) cli.endWith(EXIT.failed);
  cli.print({ changes: missing }, () => [found, ...rest, ''].join('\n'));
}

function showChange(cli: Cli, { action, path, text, summary = text }: Change): string {
  const title = cli.paint(`${action}: ${path}`, action === 'create' ? 'green' : 'yellow');
  return `${title}\n${summary.replaceAll(/^(?=.)/gm, '    ')}`;
}

function format(folder: string, { program, args }: Formatter, paths: readonly string[]): boolean {
  const options = { cwd: folder, stdio: 'ignore', timeout: FORMAT_TIMEOUT_MS } as const;
  return spawnSync(process.execPath, [program, ...args, ...paths], options).status === 0;
}
