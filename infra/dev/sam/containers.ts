/**
 * Runs a function's invocations in containers, which are threads. As on Lambda, a container runs
 * one invocation at a time, and is reused. Threads can't outlive this process, even if it is
 * killed.
 */
import { join } from 'node:path';
import { Worker } from 'node:worker_threads';

import { ROOT } from '../state-folder.ts';
import { splitHandler } from './build.ts';
import type { Code } from './build.ts';
import type { Head } from './http.ts';
import type { SamFunction } from './template.ts';

/** How long an idle container stays: the function's last one, and those that a burst has left. */
const IDLE_MS = { last: 90_000, spare: 3000 };
const START_TIMEOUT_MS = 60_000;
/** V8 would otherwise let each thread's young heap grow to dozens of megabytes. */
const RESOURCE_LIMITS = { maxYoungGenerationSizeMb: 2 };

/** Receives a streamed response. */
export type OnChunk = (chunk: Uint8Array, head: Head) => void;

/** What container.mjs sends. It also sends a result once it has loaded the handler. */
type Message =
  | { readonly json: string }
  | { readonly error: Pick<Error, 'name' | 'message' | 'stack'> }
  | { readonly chunk: Uint8Array; readonly head: Head };

export interface Containers {
  /** Resolves to the result as JSON. Rejects if the handler throws, crashes or times out. */
  invoke(event: unknown, onChunk?: OnChunk): Promise<string>;
  /** Stops the idle containers. The others finish their invocation first, as after a deploy. */
  retire(): void;
}

export function createContainers(
  one: SamFunction,
  { file, sources }: Code,
  env: NodeJS.ProcessEnv,
  onCrash: (error: unknown) => void,
): Containers {
  const idle: Worker[] = [];
  const waiting: { resolve(worker: Worker): void; reject(error: unknown): void }[] = [];
  const timers = new WeakMap<Worker, NodeJS.Timeout>();
  let isStarting = false;
  let isRetired = false;

  const take = (worker: Worker): Worker => {
    clearTimeout(timers.get(worker));
    if (idle.includes(worker)) idle.splice(idle.indexOf(worker), 1);
    return worker;
  };
  const stop = (worker: Worker): void => void take(worker).terminate();
  const release = (worker: Worker): void => {
    const next = waiting.shift();
    if (next) return next.resolve(worker);
    if (isRetired) return stop(worker);
    timers.set(worker, setTimeout(stop, idle.length > 0 ? IDLE_MS.spare : IDLE_MS.last, worker));
    idle.push(worker);
  };
  /**
   * Starts containers while invocations wait, but one at a time. A burst of short invocations is
   * then served by those that become free, and doesn't cost a container each.
   */
  const grow = async (): Promise<void> => {
    if (isStarting) return;
    isStarting = true;
    while (waiting.length > 0)
      await start().then(release, (error: unknown) => waiting.shift()?.reject(error));
    isStarting = false;
  };
  const start = async (): Promise<Worker> => {
    const { exported } = splitHandler(one.handler);
    const worker = new Worker(join(ROOT, 'infra/dev/sam/container.mjs'), {
      env,
      execArgv: [],
      resourceLimits: RESOURCE_LIMITS,
      workerData: { file, sources, exported, arn: one.arn },
    });
    // An idle container can crash too, and has no caller to tell.
    worker.on('error', (error) => idle.includes(worker) && onCrash(error));
    worker.once('exit', () => take(worker));
    await waitForResult(worker, START_TIMEOUT_MS);
    return worker;
  };
  const acquire = async (): Promise<Worker> => {
    const [warm] = idle;
    if (warm) return take(warm);
    const granted = new Promise<Worker>((resolve, reject) => waiting.push({ resolve, reject }));
    void grow();
    return await granted;
  };

  return {
    invoke: async (event, onChunk) => {
      const worker = await acquire();
      worker.postMessage({ event, deadline: Date.now() + one.timeoutMs });
      const result = await waitForResult(worker, one.timeoutMs, onChunk);
      release(worker);
      if ('error' in result) throw Object.assign(new Error(), result.error);
      return result.json;
    },
    retire: () => {
      isRetired = true;
      for (const worker of idle.slice()) stop(worker);
    },
  };
}

type Result = Exclude<Message, { chunk: unknown }>;

/** If the container crashes or is too late, stops it and rejects. */
function waitForResult(worker: Worker, timeoutMs: number, onChunk?: OnChunk): Promise<Result> {
  return new Promise((resolve, reject) => {
    const end = (): void => {
      clearTimeout(timer);
      worker.off('message', onMessage).off('error', fail).off('exit', onExit);
    };
    const fail = (error: Error): void => {
      end();
      void worker.terminate();
      reject(error);
    };
    const failWith = (message: string): void =>
      fail(Object.assign(new Error(message), { stack: message }));
    const onMessage = (message: Message): void => {
      if ('chunk' in message) return onChunk?.(message.chunk, message.head);
      end();
      resolve(message);
    };
    const onExit = (code: number): void => failWith(`It exited with code ${code}.`);
    const timer = setTimeout(failWith, timeoutMs, `It timed out after ${timeoutMs / 1000} s.`);
    worker.on('message', onMessage).on('error', fail).on('exit', onExit);
  });
}
