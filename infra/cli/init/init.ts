/** `leasehold init` shows the plan (plan.ts), asks for confirmation, writes the files, and prints the next steps. */
import { spawnSync } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

import { guessPort, usesHttps } from '../../dev/dev.ts';
import type { Cli } from '../cli.ts';
import { rejected, usageError } from '../errors.ts';
import { printable } from '../terminal.ts';
import type { Formatter } from './app.ts';
import { planInit } from './plan.ts';

const FORMAT_TIMEOUT_MS = 30_000;

export async function init(cli: Cli, { yes }: { readonly yes?: boolean }): Promise<void> {
  const { folder, env, ask, out, err } = cli.terminal;
  const plan = planInit(folder);
  if ('setUpIn' in plan) {
    const text = `Leasehold is already set up in ${printable(plan.setUpIn)}. Nothing has changed.\n`;
    return cli.print({ changes: [] }, () => text);
  }

  const { stack, changes, formatter, lintCommand, command, route, notes } = plan;
  const shown = changes.map(({ action, path, text, summary = text }) => {
    const title = cli.paint(`${action}: ${path}`, action === 'create' ? 'green' : 'yellow');
    return `${title}\n${summary.replaceAll(/^(?=.)/gm, '    ')}`;
  });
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
    if (JSON.stringify(planInit(folder)) !== JSON.stringify(plan))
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
    ...(edits.length > 0 ? ['Make the edits under "Manual steps".'] : []),
  ];
  if (formatter && tasks.length > 0) tasks.push(`Run ${formatter.name} on the code that you edit.`);
  cli.print(
    { stack, changes, commands: [command, signUp] },
    () => `${tasks.length === 0 ? 'Done. Start' : `${tasks.join(' ')} Then start`} your app:
  ${command}
In a second terminal, add a job (change the port if your app uses a different one):
  ${signUp}
If the response is not "Check your inbox.", add -i to see why. A redirect, 401 or 403 means that your auth check is blocking ${route}.
The job prints "Welcome" and then sleeps. Stop your app with Ctrl-C and restart it, and the job resumes.
${lintCommand ? `Before you commit, apply your lint rules to the new code${formatter ? `, and run ${formatter.name} after that` : ''}:\n  ${lintCommand}\n` : ''}`,
  );
}

function format(folder: string, { program, args }: Formatter, paths: readonly string[]): boolean {
  const options = { cwd: folder, stdio: 'ignore', timeout: FORMAT_TIMEOUT_MS } as const;
  return spawnSync(process.execPath, [program, ...args, ...paths], options).status === 0;
}
