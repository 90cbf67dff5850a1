/**
 * The `wake` command. A function declares its listeners, schedules and limits only when it runs, so
 * a deploy ends by waking it. The old code may still answer for a while. So we ask which build
 * answers before the deploy, and repeat the wake-up until another one does.
 */
import { spawnSync } from 'node:child_process';
import process from 'node:process';
import { setTimeout as sleep } from 'node:timers/promises';

import { sendToEitherSlash } from '../../../shared/lib/either-slash.ts';
import { BUILD_HEADER } from '../../../shared/lib/names.ts';
import type { Cli, Register } from '../cli.ts';
import { findUrl } from '../connection.ts';
import type { ConnectionOptions } from '../connection.ts';
import { errorMessage, EXIT, usageError } from '../errors.ts';
import { printable } from '../terminal.ts';

const GIVE_UP_SECONDS = 60;
const REPEAT_MS = 1000;
const REQUEST_MS = 15_000;

export const wakeCommand: Register = (program) => {
  program
    .command('wake')
    .description('run your deploy command, and wake the new code')
    .argument('[command...]', 'the command that deploys your app')
    .usage('[-- <command...>]')
    .addHelpText(
      'after',
      `
A function declares its listeners, schedules and limits when it first runs. This command repeats a wake-up at LEASEHOLD_URL until
the new code answers, for up to ${GIVE_UP_SECONDS} seconds. Without a deploy command, it wakes the code that answers now.

A Cloudflare Worker needs no secret. On other hosts, set CRON_SECRET, or LEASEHOLD_TOKEN with the scope enqueue.
It skips previews, and it never fails a deploy: the exit code is that of your command.

Example
  leasehold wake -- npx wrangler deploy`,
    )
    .runs(async (cli, command: string[]) => await wake(cli, command, program.opts()));
};

async function wake(cli: Cli, command: string[], options: ConnectionOptions): Promise<void> {
  const target = await attempt(() => findTarget(cli, options));
  const old =
    command.length > 0 && 'value' in target
      ? await attempt(() => readBuild(target.value))
      : undefined;
  const code = command.length > 0 ? deploy(cli, command) : EXIT.done;
  if (code !== EXIT.done) return cli.endWith(code);
  const oldBuild = old && 'value' in old ? old.value : undefined;
  const problem = 'value' in target ? await wakeNew(cli, target.value, oldBuild) : target.problem;
  cli.print({ woken: problem === undefined, problem }, () =>
    problem === undefined
      ? 'The new code has been woken.\n'
      : `Nothing was woken, so new listeners and schedules begin when the app next runs. ${printable(problem)}\n`,
  );
}

/** @throws {Error} if there is nothing to wake */
function findTarget(
  { settings: { variables }, terminal }: Cli,
  options: ConnectionOptions,
): string {
  if ([variables['LEASEHOLD_ENVIRONMENT'], variables['VERCEL_ENV']].includes('preview'))
    throw new Error('This is a preview.');
  return findUrl({ ...terminal, env: variables }, options);
}

function deploy({ terminal }: Cli, [program = '', ...args]: string[]): number {
  const { status, error } = spawnSync(program, args, {
    cwd: terminal.folder,
    env: terminal.env,
    stdio: 'inherit',
    shell: process.platform === 'win32',
  });
  if (error) throw usageError(`"${program}" could not be started. Is it installed?`);
  return status ?? EXIT.failed;
}

/** Returns undefined once a build other than `oldBuild` has been woken, or else the last problem. */
async function wakeNew(cli: Cli, url: string, oldBuild: string | undefined) {
  const { now, signal } = cli.terminal;
  const until = now() + GIVE_UP_SECONDS * 1000;
  const requireNew = async (): Promise<void> => {
    if ((await readBuild(url)) === oldBuild)
      throw new Error('The same code as before the deploy still answers.');
  };
  for (;;) {
    const result = await attempt(async () => {
      await requireNew();
      await sendWakeUp(cli, url);
      // During a rollout, the wake-up itself may have reached the old code.
      await requireNew();
    });
    if ('value' in result) return undefined;
    if (now() >= until || signal.aborted) return result.problem;
    await sleep(REPEAT_MS);
  }
}

/** On Cloudflare this request is a wake-up too, because every request makes the Worker check its timer. */
async function readBuild(url: string): Promise<string> {
  const build = (await request(`${url}/v1/health`)).get(BUILD_HEADER);
  if (build === null) throw new Error(`${url} did not say which code it runs.`);
  return build;
}

async function sendWakeUp({ settings: { variables } }: Cli, url: string): Promise<void> {
  const { CRON_SECRET: secret, LEASEHOLD_TOKEN: token } = variables;
  const credential = secret || token?.trim();
  if (!credential) return;
  const headers = { authorization: `Bearer ${credential}` };
  await request(`${url}/${secret ? 'cron' : 'v1/wake'}`, { method: 'POST', headers });
}

async function request(url: string, init?: RequestInit): Promise<Headers> {
  const signal = AbortSignal.timeout(REQUEST_MS);
  const send = (to: string) => fetch(to, { ...init, redirect: 'manual', signal });
  const response = await sendToEitherSlash(url, send);
  await response.body?.cancel();
  if (!response.ok) throw new Error(`${url} responded with ${response.status}.`);
  return response.headers;
}

/** Turns an error into a value, because nothing here may fail the deploy. */
async function attempt<Value>(
  work: () => Value | Promise<Value>,
): Promise<{ value: Value } | { problem: string }> {
  try {
    return { value: await work() };
  } catch (error) {
    return { problem: errorMessage(error) };
  }
}
