import type { CallRequest } from '../../shared/api/calls.ts';
import { defined } from '../../shared/lib/collections.ts';
import { isJsonObject } from '../../shared/lib/json.ts';
import type { JsonObject, JsonValue } from '../../shared/lib/json.ts';

/** A request to this deployment's HTTP API. */
export interface ApiRequest extends CallRequest {
  readonly idempotencyKey?: string | undefined;
}

export interface ApiResponse {
  readonly status: number;
  /**
   * The response body, which is a problem document if the status is 400 or higher. `retry_after_seconds` is copied from the
   * `Retry-After` header.
   */
  readonly body: JsonObject;
}

export type CallApi = (request: ApiRequest) => Promise<ApiResponse>;

/**
 * Headers that apply only to the MCP message itself. All other headers identify the caller and are forwarded with every API call.
 */
const MESSAGE_HEADERS = /^(?:accept|content|if|mcp)-|^(?:accept|idempotency-key|last-event-id)$/;

/**
 * Creates a function that calls the API on behalf of an MCP client, using that client's credentials. Each call goes through the
 * whole app, so authentication, scopes, limits, validation and logging work the same as for direct calls.
 *
 * @param send sends a request through the whole app
 * @param outer the request that carried the MCP message. If the client disconnects, the in-flight API call is aborted
 * @example const { status, body } = await callApi({ method: 'GET', path: '/v1/queues' });
 */
export function createApiCaller(
  send: (request: Request) => Promise<Response>,
  outer: Request,
  requestId: string,
): CallApi {
  return async ({ method, path, query = {}, body, idempotencyKey }) => {
    const url = new URL(path, outer.url);
    for (const [name, value] of Object.entries(query)) {
      if (value !== undefined) url.searchParams.set(name, String(value));
    }
    const headers = new Headers([...outer.headers].filter(([name]) => !MESSAGE_HEADERS.test(name)));
    headers.set('x-request-id', requestId);
    if (body !== undefined) headers.set('content-type', 'application/json');
    if (idempotencyKey !== undefined) {
      headers.set('idempotency-key', JSON.stringify(idempotencyKey));
    }
    const init = { method, headers, signal: outer.signal, body: body && JSON.stringify(body) };
    const response = await send(new Request(url, defined(init)));
    const result = (await response.json()) as JsonValue;
    const retryAfter = response.headers.get('retry-after');
    return {
      status: response.status,
      body: {
        ...(isJsonObject(result) ? result : { value: result }),
        ...(retryAfter === null ? {} : { retry_after_seconds: Number(retryAfter) }),
      },
    };
  };
}
