import { fork } from 'node:child_process';
import { once } from 'node:events';
import type { IncomingHttpHeaders } from 'node:http';
import { fileURLToPath } from 'node:url';

export const SIGNING_KEY = `whsec_${btoa('the signing key of these tests..')}`;

export interface ReceiverAnswer {
  readonly status: number;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: string;
  /** Never answers. */
  readonly hang?: boolean;
  /** Answers after this time. */
  readonly delayMs?: number;
}

/** One request as it was received. */
export interface Received {
  readonly method: string;
  readonly path: string;
  readonly headers: IncomingHttpHeaders;
  /** The raw bytes, base64. */
  readonly body: string;
  /** The results of `standardwebhooks`, one per key: `verified`, or the reason for the refusal. */
  readonly verdicts: readonly string[];
  readonly at: number;
}

export type ReceiverMessage =
  | { readonly kind: 'listening'; readonly port: number }
  | { readonly kind: 'answering' }
  | { readonly kind: 'received'; readonly received: Received };

/** A receiver in another process, on loopback. The path `/hang` never answers. */
export interface Receiver {
  readonly port: number;
  url(path: string): string;
  readonly received: Received[];
  /** Sets the response to all later requests. Resolves when it is active. */
  answer(answer: ReceiverAnswer): Promise<void>;
  close(): Promise<void>;
}

/** @param keys the keys for the check; each request gets one result per key */
export async function startReceiver(keys: readonly string[]): Promise<Receiver> {
  const file = fileURLToPath(new URL('./receiver-process.ts', import.meta.url));
  const child = fork(file, keys, { execArgv: ['--experimental-strip-types', '--no-warnings'] });
  const received: Received[] = [];
  const waiting: (() => void)[] = [];
  const port = await new Promise<number>((resolve, reject) => {
    child.once('exit', () => reject(new Error('The receiver ended.')));
    child.on('message', (message: ReceiverMessage) => {
      switch (message.kind) {
        case 'listening':
          return resolve(message.port);
        case 'answering':
          return waiting.shift()?.();
        case 'received':
          received.push(message.received);
          return undefined;
      }
    });
  });
  return {
    port,
    received,
    url: (path) => `http://127.0.0.1:${port}${path}`,
    answer: (answer) =>
      new Promise((resolve) => {
        waiting.push(resolve);
        child.send(answer);
      }),
    close: async () => {
      const exited = once(child, 'exit');
      child.disconnect();
      await exited;
    },
  };
}
