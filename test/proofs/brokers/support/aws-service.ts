import { once } from 'node:events';
import { createServer, type IncomingMessage } from 'node:http';

/** One request as it was received. */
export interface WireRequest {
  readonly method: string;
  readonly headers: IncomingMessage['headers'];
  readonly body: string;
}

export interface WireAnswer {
  readonly status: number;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body: string;
}

/** A service for AWS clients. The test sets its responses. */
export interface AwsService {
  readonly endpoint: string;
  readonly requests: readonly WireRequest[];
  /** Sets the response to all later requests. `hang` never answers. */
  answer(with_: WireAnswer | 'hang'): void;
  close(): Promise<void>;
}

type Rule = (request: WireRequest) => WireAnswer | 'hang';

export async function startAwsService(first: WireAnswer | Rule): Promise<AwsService> {
  const requests: WireRequest[] = [];
  let answer: WireAnswer | 'hang' | Rule = first;
  const server = createServer((request, response) => {
    void text(request).then((body) => {
      const received = { method: request.method ?? '', headers: request.headers, body };
      requests.push(received);
      const given = typeof answer === 'function' ? answer(received) : answer;
      if (given === 'hang') return;
      response.writeHead(given.status, given.headers).end(given.body);
    });
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  const address = server.address();
  if (address === null || typeof address === 'string') throw new TypeError('no TCP address');
  return {
    endpoint: `http://127.0.0.1:${address.port}`,
    requests,
    answer: (next) => {
      answer = next;
    },
    close: async () => {
      server.closeAllConnections();
      server.close();
      await once(server, 'close');
    },
  };
}

/** Settings for every client in these tests: fixed credentials and no retries. */
export const CLIENT_SETTINGS = {
  region: 'eu-central-1',
  credentials: { accessKeyId: 'AKIATEST', secretAccessKey: 'not-a-secret' },
  maxAttempts: 1,
} as const;

async function text(request: IncomingMessage): Promise<string> {
  const chunks: Buffer[] = [];
  for await (const chunk of request) chunks.push(chunk as Buffer);
  return Buffer.concat(chunks).toString('utf8');
}
