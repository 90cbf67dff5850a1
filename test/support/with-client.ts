import { beforeEach } from 'vitest';

import { createApp } from '../../functions/http/app.ts';
import { createClient } from '../../shared/client/client.ts';
import type { Client, UntypedOptions } from '../../shared/client/client.ts';
import type { ClientOptions } from '../../shared/client/connection.ts';
import type { Enqueued } from '../../shared/jobs/enqueue.ts';
import { SCOPES } from '../../shared/lib/names.ts';
import { signToken } from './app.ts';
import type { TestApp } from './app.ts';

/** A request that the client sent. */
export interface SentRequest {
  readonly method: string;
  readonly path: string;
  readonly key: string | null;
  readonly body: string;
}

/**
 * A fault for one request. `lost`: the service does the work, but its answer is lost. `refused`: the request does not
 * arrive.
 */
export type Mishap = 'lost' | 'refused' | (() => Response);

/** The client and the real app in one process, with a network that a test can break. */
export interface AppWithClient {
  readonly app: TestApp;
  readonly client: Client;
  /** Adds a job to the queue with the client. */
  add(queue: string, options?: UntypedOptions): Promise<Enqueued>;
  /** Every request in order, repeats too. */
  readonly sent: SentRequest[];
  /** Sets the faults of the next requests whose path has this end. */
  befall(pathEnd: string, ...mishaps: readonly Mishap[]): void;
  /** The network between the client and the app. */
  readonly fetch: (request: Request) => Promise<Response>;
  /** Creates another client on the same network. */
  clientWith(options?: Partial<ClientOptions>): Client;
}

/** Connects the client to the app of `useApp`. */
export async function withClient(app: TestApp): Promise<AppWithClient> {
  const token = await signToken(SCOPES.join(' '));
  const sent: SentRequest[] = [];
  const mishaps: { readonly pathEnd: string; readonly mishap: Mishap }[] = [];
  beforeEach(() => {
    for (const list of [sent, mishaps]) list.length = 0;
  });
  const fetch = async (request: Request): Promise<Response> => {
    const { pathname } = new URL(request.url);
    sent.push({
      method: request.method,
      path: pathname,
      key: request.headers.get('idempotency-key'),
      body: await request.clone().text(),
    });
    const at = mishaps.findIndex(({ pathEnd }) => pathname.endsWith(pathEnd));
    const [hit] = at === -1 ? [] : mishaps.splice(at, 1);
    if (typeof hit?.mishap === 'function') return hit.mishap();
    if (hit?.mishap === 'refused') throw new TypeError('connection refused');
    const response = await createApp(app.deps()).fetch(request);
    if (hit?.mishap === 'lost') throw new TypeError('connection reset');
    return response;
  };
  const clientWith: AppWithClient['clientWith'] = (given = {}) =>
    createClient({
      url: 'https://leasehold.test/',
      token,
      fetch,
      ...given,
      // No jitter: the client waits only as long as the service asks for.
      ports: { random: { next: () => 0 }, ...given.ports },
    });
  const client = clientWith();
  return {
    app,
    client,
    add: (queue, options) => client.enqueue('try', { a: 1 }, { ...options, queue }),
    sent,
    fetch,
    befall: (pathEnd, ...several) => {
      mishaps.push(...several.map((mishap) => ({ pathEnd, mishap })));
    },
    clientWith,
  };
}
