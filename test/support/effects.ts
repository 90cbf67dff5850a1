import type { ServerResponse } from 'node:http';
import { startLoopbackServer } from './loopback-server.ts';

/** A fake external service that handlers call. It counts the calls, and can hold back its answers. */
export interface Effects {
  readonly url: string;
  /** The idempotency key of each call, in order. */
  readonly keys: readonly string[];
  /** Resolves at the next call. */
  nextCall(): Promise<void>;
  /** Counts further calls, but does not answer them. */
  holdAnswers(): void;
  /** Answers again, also the calls that were held back. */
  answerAgain(): void;
  close(): Promise<void>;
}

export async function startEffects(): Promise<Effects> {
  const keys: string[] = [];
  let waiting: (() => void)[] = [];
  let holding = false;
  let held: ServerResponse[] = [];
  const server = await startLoopbackServer();
  server.serve((request, response) => {
    request.resume();
    keys.push(String(request.headers['idempotency-key']));
    for (const wake of waiting) wake();
    waiting = [];
    if (holding) held.push(response);
    else response.end('done');
  });
  return {
    url: server.url('/'),
    keys,
    nextCall: () => new Promise((resolve) => waiting.push(resolve)),
    holdAnswers: () => {
      holding = true;
    },
    answerAgain: () => {
      holding = false;
      for (const response of held) response.end('done');
      held = [];
    },
    close: () => server.close(),
  };
}
