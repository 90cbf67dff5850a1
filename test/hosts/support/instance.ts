/** The process of a function. It is frozen while no invocation is open, and killed when one runs out of time. */
import { fork, type ForkOptions } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { Agent, request as forward } from 'node:http';
import type { IncomingMessage, ServerResponse } from 'node:http';

export interface Instance {
  /** Resolves with the id of the process, once it listens. */
  readonly listening: Promise<number | undefined>;
  isAlive(): boolean;
  /** Resolves when the invocation has ended. */
  invoke(
    request: IncomingMessage,
    response: ServerResponse,
    maxDurationMs: number,
  ): Promise<InvocationEnd>;
  kill(): Promise<void>;
}

type InvocationEnd = 'ended' | 'timeout' | 'crashed';

/** @param file sends `{ port }` when it listens, and `{ ended }` with the header `x-invocation` of each invocation that is over */
export function startInstance(
  file: string,
  options: ForkOptions,
  print: (text: string) => void,
): Instance {
  const env = { NODE_COMPILE_CACHE: process.env['NODE_COMPILE_CACHE'], ...options.env };
  const child = fork(file, { execArgv: [], silent: true, ...options, env });
  for (const stream of [child.stdout, child.stderr]) stream?.setEncoding('utf8').on('data', print);
  const agent = new Agent({ keepAlive: true });
  const open = new Map<string, (outcome: InvocationEnd) => void>();
  const started = Promise.withResolvers<number>();
  let isAlive = true;
  child.on('message', ({ port, ended = '' }: { port?: number; ended?: string }) => {
    if (port === undefined) open.get(ended)?.('ended');
    else started.resolve(port);
  });
  const exit = once(child, 'exit').then(() => {
    isAlive = false;
    agent.destroy();
    open.forEach((end) => end('crashed'));
  });
  const kill = async (): Promise<void> => {
    isAlive = false;
    child.kill('SIGKILL');
    await exit;
  };
  return {
    listening: started.promise.then(() => child.pid),
    isAlive: () => isAlive,
    kill,
    invoke: async (request, response, maxDurationMs) => {
      const id = randomUUID();
      const ended = Promise.withResolvers<InvocationEnd>();
      open.set(id, ended.resolve);
      child.kill('SIGCONT');
      const fail = (): void => {
        if (response.headersSent) response.destroy();
        else response.writeHead(500).end();
      };
      const port = await Promise.race([started.promise, exit]);
      const timer = setTimeout(() => {
        ended.resolve('timeout');
        void kill();
      }, maxDurationMs);
      const deadline = new Date(Date.now() + maxDurationMs).toISOString();
      const headers = {
        ...request.headers,
        'x-invocation': id,
        'x-vercel-internal-deadline': deadline,
      };
      if (typeof port === 'number') {
        const { method, url: path } = request;
        const upstream = forward(
          { host: '127.0.0.1', port, method, path, headers, agent },
          (from) =>
            from.on('error', fail).pipe(response.writeHead(from.statusCode ?? 500, from.headers)),
        );
        request.pipe(upstream.on('error', fail));
        response.on('close', () => response.writableFinished || upstream.destroy());
      } else fail();
      const outcome = await ended.promise;
      // Deno 2.1 reports the end before it has written the response, so don't freeze it yet.
      if (outcome === 'ended' && !response.closed) await once(response, 'close');
      clearTimeout(timer);
      open.delete(id);
      if (open.size === 0) child.kill('SIGSTOP');
      return outcome;
    },
  };
}
