/** Calls the server for the person who is signed in. The session is a cookie. */
import { problemOf, unreachable } from './problem.ts';

export interface Api {
  get<T>(path: string, signal?: AbortSignal): Promise<T>;
  send<T>(method: 'POST' | 'PUT' | 'PATCH' | 'DELETE', path: string, body: unknown): Promise<T>;
}

export interface ApiPorts {
  readonly fetch: (path: string, init: RequestInit) => Promise<Response>;
  /** Called when the session has ended. */
  readonly signedOut: () => void;
}

export function createApi(ports: ApiPorts): Api {
  const call = async <T>(path: string, init: RequestInit): Promise<T> => {
    const response = await ports.fetch(path, init).catch((error: unknown) => {
      if (init.signal?.aborted === true) throw error;
      throw unreachable();
    });
    if (response.status === 401) ports.signedOut();
    const body: unknown = await response.json().catch(() => undefined);
    if (!response.ok) throw problemOf(response.status, body);
    // The connection broke, or the request was aborted, in the middle of the answer.
    if (body === undefined && response.status !== 204) throw unreachable();
    return body as T;
  };
  return {
    get: (path, signal) =>
      call(path, { headers: { accept: 'application/json' }, ...(signal ? { signal } : {}) }),
    send: (method, path, body) =>
      call(path, {
        method,
        headers: { 'content-type': 'application/json', accept: 'application/json' },
        body: JSON.stringify(body),
      }),
  };
}
