/** Both ends of the channel between a benchmark and the Node process that it measures. */
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { inspect } from 'node:util';

/** A run that takes longer has lost a job. */
export const TIMEOUT_MS = 120_000;

type AnyCommands = Readonly<Record<string, () => Promise<unknown>>>;

export interface AppProcess<Commands extends AnyCommands> {
  readonly pid: number;
  call<Name extends keyof Commands & string>(
    name: Name,
  ): Promise<Awaited<ReturnType<Commands[Name]>>>;
  end(): Promise<void>;
}

/** Starts the folder's `app.js`, with `options` as JSON in its first argument. Resolves when it has called `serveCommands`. */
export async function startAppProcess<Commands extends AnyCommands>(
  folder: string,
  options: object,
  variables: Readonly<Record<string, string>>,
): Promise<AppProcess<Commands>> {
  const argument = JSON.stringify(options);
  const child = fork('app.js', [argument], {
    cwd: folder,
    execArgv: [],
    env: { ...process.env, NODE_ENV: 'production', ...variables },
    stdio: ['ignore', process.stderr, process.stderr, 'ipc'],
    timeout: TIMEOUT_MS,
    killSignal: 'SIGKILL',
  });
  const exit = once(child, 'exit');
  const nextResult = async (): Promise<never> => {
    const message = await Promise.race([once(child, 'message'), exit.then(() => undefined)]);
    if (message !== undefined) return (message[0] as { result: never }).result;
    const cause = child.killed ? `took more than ${TIMEOUT_MS / 1000} s` : 'ended early';
    throw new Error(`The process for ${argument} ${cause}.`);
  };
  await nextResult();
  return {
    pid: child.pid ?? 0,
    call: (name) => {
      child.send(name);
      return nextResult();
    },
    end: async () => {
      if (child.connected) child.disconnect();
      await exit;
    },
  };
}

/** Carries out the benchmark's commands. A command that throws ends the process, and so fails the run. */
export function serveCommands(commands: AnyCommands): void {
  process.on('message', (name: string) => {
    void commands[name]?.().then(
      (result) => process.send?.({ result }),
      (error: unknown) => {
        process.stderr.write(`${inspect(error)}\n`);
        process.exit(1);
      },
    );
  });
  process.on('disconnect', () => process.exit());
  process.send?.({});
}
