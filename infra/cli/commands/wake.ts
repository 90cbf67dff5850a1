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
const WITHOUT_SECRET =
  'The new code answers, which wakes a Cloudflare Worker. To wake it on another host, set CRON_SECRET or LEASEHOLD_TOKEN.';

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
  const url = await attempt(() => findTarget(cli, options));
  const isDeploy = command.length > 0;
  const old = isDeploy && 'value' in url ? await attempt(() => readBuild(url.value)) : undefined;
  const code = isDeploy ? deploy(cli, command) : EXIT.done;
  if (code !== EXIT.done) return cli.endWith(code);
  const oldBuild = old && 'value' in old ? old.value : undefined;
  const result = 'value' in url ? await attempt(() => wakeNew(cli, url.value, oldBuild)) : url;
  const message =
    'value' in result
      ? result.value
      : `No wake-up was confirmed, so new listeners and schedules may wait until the app next runs. ${result.problem}`;
  cli.print({ answered: 'value' in result, message }, () => `${printable(message)}\n`);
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

/**
 * Wakes a build other than `oldBuild`, and returns what to tell the user.
 *
 * @throws {Error} if the app refuses the wake-up, or the time is up
 */
async function wakeNew(cli: Cli, url: string, oldBuild: string | undefined): Promise<string> {
  const { now, signal } = cli.terminal;
  const until = now() + GIVE_UP_SECONDS * 1000;
  const call = await findWakeCall(cli, url);
  const requireNew = async (): Promise<void> => {
    if ((await readBuild(url)) === oldBuild)
      throw new Error('The same code as before the deploy still answers.');
  };
  for (;;) {
    const result = await attempt(async () => {
      await requireNew();
      const response = call && (await request(call.url, { method: 'POST', headers: call.headers }));
      // During a rollout, the wake-up itself may have reached the old code.
      await requireNew();
      return response;
    });
    const response = 'value' in result ? result.value : undefined;
    if ('value' in result && response === undefined) return WITHOUT_SECRET;
    if (response?.ok) return 'The new code has been woken.';
    const isRefused = response !== undefined && response.status < 500;
    if (isRefused || now() >= until || signal.aborted)
      throw new Error(
        'problem' in result ? result.problem : `${call?.url} responded with ${response?.status}.`,
      );
    await sleep(REPEAT_MS);
  }
}

async function findWakeCall(cli: Cli, url: string) {
  const secret = cli.settings.variables['CRON_SECRET'];
  const token = await attempt(async () => secret || (await cli.connection().token?.()));
  if (!('value' in token && token.value)) return undefined;
  const headers = { authorization: `Bearer ${token.value}` };
  return { url: `${url}/${secret ? 'cron' : 'v1/wake'}`, headers };
}

/** On Cloudflare this request is a wake-up too, because it makes the Worker check its timer. */
async function readBuild(url: string): Promise<string> {
  const { status, headers } = await request(`${url}/v1/health`);
  const build = headers.get(BUILD_HEADER);
  if (build === null) throw new Error(`${url}/v1/health responded with ${status}, and no build.`);
  return build;
}

async function request(url: string, init?: RequestInit): Promise<Response> {
  const response = await sendToEitherSlash(url, (to) =>
    fetch(to, { ...init, redirect: 'manual', signal: AbortSignal.timeout(REQUEST_MS) }),
  );
  await response.body?.cancel();
  return response;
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
