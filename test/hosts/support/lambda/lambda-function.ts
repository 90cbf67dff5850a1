import { fork } from 'node:child_process';
import type { ChildProcess } from 'node:child_process';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import type { ContainerAnswer, ContainerEvent } from './container-messages.ts';

/** Loading the bundle does not count towards the time limit of a function. */
const START_MS = 60_000;
const RUNTIME = fileURLToPath(new URL('runtime-process.ts', import.meta.url));

export interface LambdaFunctionOptions {
  /** The folder of the bundle, and `module.export` in it. */
  readonly folder: string;
  readonly handler: string;
  readonly env: Readonly<Record<string, string>>;
  readonly timeoutMs: number;
  /** Spares this machine: beyond so many containers, invocations wait. Default: no limit. */
  readonly concurrency?: number;
  readonly log: (line: string) => void;
}

/** How an invocation ended. */
export type InvocationOutcome =
  | Exclude<ContainerAnswer, { kind: 'ready' }>
  /** The container died, or Lambda ended it at the time-out. None of our code ran after that. */
  | { readonly kind: 'killed' | 'timed_out' }
  /** The account's quota is used up. A synchronous caller gets 429. */
  | { readonly kind: 'throttled' };

export interface LambdaFunction {
  /** @param depth the place of this invocation in its chain, from 1 */
  readonly invoke: (event: unknown, depth?: number) => Promise<InvocationOutcome>;
  /** Number of running invocations. */
  readonly running: number;
  /** The most invocations that ran at once. */
  readonly peak: number;
  /** Total number of started containers. */
  readonly started: number;
  /**
   * Starts containers ahead of a benchmark, and gives each `event` once. On AWS, each container starts on processors of its own;
   * here, all would share a few. In place of that work, the next invocation of each waits for `coldStartMs`.
   */
  prestart(count: number, event: unknown, coldStartMs: number): Promise<void>;
  /** Kills all containers without notice. */
  kill(): Promise<void>;
  /** Kills all containers, and starts no more. */
  close(): Promise<void>;
}

/**
 * Runs the bundle as Lambda would. Each container is a process with one invocation at a time. It is frozen between
 * invocations, used again for the next one, and killed at the time limit.
 */
export function createLambdaFunction(options: LambdaFunctionOptions): LambdaFunction {
  const { concurrency = Number.POSITIVE_INFINITY } = options;
  let idle: ChildProcess[] = [];
  const all = new Set<ChildProcess>();
  const coldStartsMs = new Map<ChildProcess, number>();
  const waiting: (() => void)[] = [];
  let [running, peak, started] = [0, 0, 0];
  let isClosed = false;

  const start = async (): Promise<ChildProcess | undefined> => {
    if (isClosed) return undefined;
    started += 1;
    const child = fork(RUNTIME, [options.folder, options.handler], {
      // The cache spares each container the compiling of the bundle.
      env: { NODE_COMPILE_CACHE: `${options.folder}/.compiled`, ...options.env },
      execArgv: [],
      stdio: ['ignore', 'pipe', 'pipe', 'ipc'],
    });
    all.add(child);
    child.on('error', () => undefined); // A message to a container that has just died.
    child.once('exit', () => {
      all.delete(child);
      idle = idle.filter((one) => one !== child);
    });
    for (const output of [child.stdout, child.stderr]) {
      if (output !== null) createInterface(output).on('line', options.log);
    }
    return (await answerOf(child, START_MS)).kind === 'ready' ? child : undefined;
  };

  const runIn = async (
    child: ChildProcess | undefined,
    event: unknown,
    depth: number,
  ): Promise<InvocationOutcome> => {
    const coldStartMs = child && coldStartsMs.get(child);
    if (coldStartMs !== undefined) await sleep(coldStartMs);
    if (child === undefined || !all.has(child)) return { kind: 'killed' };
    coldStartsMs.delete(child);
    child.kill('SIGCONT');
    const message: ContainerEvent = {
      event,
      deadlineAt: Date.now() + options.timeoutMs,
      trace: `Root=1-5759e988-bd862e3fe1be46a994272793;Lineage=1:0a1b2c3d:${depth - 1}`,
    };
    child.send(message);
    const answer = await answerOf(child, options.timeoutMs);
    if (answer.kind === 'ready') throw new Error('The container has started twice.');
    if (answer.kind === 'killed' || answer.kind === 'timed_out') return answer;
    child.kill('SIGSTOP');
    idle.push(child);
    return answer;
  };

  const kill = async (): Promise<void> => {
    const gone = [...all].map((child) => new Promise((resolve) => child.once('exit', resolve)));
    for (const child of all) child.kill('SIGKILL');
    idle = [];
    await Promise.all(gone);
  };

  return {
    get peak() {
      return peak;
    },
    get running() {
      return running;
    },
    get started() {
      return started;
    },
    invoke: async (event, depth = 1) => {
      while (running >= concurrency) {
        await new Promise<void>((resolve) => waiting.push(resolve));
      }
      running += 1;
      peak = Math.max(peak, running);
      try {
        return await runIn(idle.pop() ?? (await start()), event, depth);
      } finally {
        running -= 1;
        waiting.shift()?.();
      }
    },
    prestart: async (count, event, coldStartMs) => {
      const startSome = async (): Promise<void> => {
        while (started < count) {
          const { kind } = await runIn(await start(), event, 1);
          if (kind !== 'returned') throw new Error(`A container ended with "${kind}".`);
        }
      };
      await Promise.all([startSome(), startSome()]);
      for (const child of idle) coldStartsMs.set(child, coldStartMs);
    },
    kill,
    close: () => {
      isClosed = true;
      return kill();
    },
  };
}

type Answer = ContainerAnswer | { readonly kind: 'killed' | 'timed_out' };

/** The next message of a container, or its death: a crash, or a kill at the time-out. */
function answerOf(child: ChildProcess, timeoutMs: number): Promise<Answer> {
  return new Promise((resolve) => {
    const done = (answer: Answer): void => {
      clearTimeout(timer);
      child.off('message', onMessage);
      child.off('exit', onExit);
      resolve(answer);
    };
    const onMessage = (message: unknown): void => done(message as ContainerAnswer);
    const onExit = (): void => done({ kind: 'killed' });
    const timer = setTimeout(() => {
      child.kill('SIGKILL');
      done({ kind: 'timed_out' });
    }, timeoutMs);
    child.once('message', onMessage);
    child.once('exit', onExit);
  });
}
