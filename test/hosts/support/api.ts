import { localToken } from '../../../infra/dev/secrets.ts';
import { SCOPES } from '../../../shared/lib/names.ts';
import { AUTH_SECRET, type Deployment } from './host.ts';

type Json = Readonly<Record<string, unknown>>;

/** Calls the HTTP API of a deployment from outside. */
export interface Api {
  /** The address before `/v1`. */
  readonly url: string;
  readonly dashboardUrl: string;
  /** Signs a token with all scopes. */
  token(subject?: string): Promise<string>;
  /** Sends a request with a token. A `body` is sent as JSON, or unchanged if it is text. */
  send(method: string, path: string, body?: unknown, headers?: object): Promise<Response>;
  /** The same, for a call that must succeed. Returns the body of the response. */
  call<Body = Json>(method: string, path: string, body?: unknown): Promise<Body>;
  /** Adds a job, and returns its id. */
  enqueue(job: object): Promise<string>;
  job(id: string): Promise<Json>;
}

export function createApi({ url: origin, isService }: Pick<Deployment, 'url' | 'isService'>): Api {
  const url = isService ? origin : `${origin}/leasehold`;
  const api: Api = {
    url,
    dashboardUrl: isService ? `${url}/dashboard` : url,
    token: (subject = 'tester') => localToken(AUTH_SECRET, { subject, scopes: SCOPES, days: 1 }),
    send: async (method, path, body, headers) =>
      await fetch(`${url}${path}`, {
        method,
        headers: {
          authorization: `Bearer ${await api.token()}`,
          ...(body !== undefined && { 'content-type': 'application/json' }),
          ...headers,
        },
        body: typeof body === 'string' ? body : (JSON.stringify(body) ?? null),
      }),
    call: async <Body>(method: string, path: string, body?: unknown) => {
      const response = await api.send(method, path, body);
      if (!response.ok) throw new Error(`${path}: ${response.status} ${await response.text()}`);
      return (await response.json()) as Body;
    },
    enqueue: async (job) => (await api.call<{ id: string }>('POST', '/v1/jobs', job)).id,
    job: (id) => api.call('GET', `/v1/jobs/${id}`),
  };
  return api;
}
