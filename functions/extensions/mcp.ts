import * as z from 'zod';

import { waitForCaller } from '../../shared/api/operation.ts';
import { LeaseholdError } from '../../shared/lib/errors.ts';
import type { JsonValue } from '../../shared/lib/json.ts';
import { AGENT_LEASE_SECONDS } from '../../shared/lib/limits.ts';
import { SCOPES } from '../../shared/lib/names.ts';
import type { Extension } from '../app/extension.ts';
import { readJson } from '../http/body.ts';
import type { Route } from '../http/route.ts';
import { createApiCaller } from '../mcp/api-call.ts';

const SDK = '@modelcontextprotocol/server';
const anyMessage = z.custom<JsonValue>((value) => value !== undefined);

/** MCP (the Model Context Protocol) over streamable HTTP, with one message per request. */
const messages: Route = {
  method: 'POST',
  path: '/mcp',
  access: 'any_token',
  database: false, // The tools call the API, which checks the schema itself.
  idempotencyKey: 'ignored',
  handle: async (context, deps) => {
    requireOwnOrigin(context.req.header('origin'), context.req.url);
    requireAnyScope(context.get('scopes'));
    const message = await readJson(context, anyMessage);
    const requestId = context.get('requestId');
    // Loaded on demand, because most isolates never get an MCP message.
    const { handleMessage } = await import('../mcp/server.ts').catch((cause: unknown) => {
      if (!String(cause).includes(SDK)) throw cause;
      throw new LeaseholdError('config_invalid', `MCP needs an additional package: npm i ${SDK}`, {
        cause,
      });
    });
    const send = (request: Request) =>
      context.get('callApp')(request, { leaseAtLeast: AGENT_LEASE_SECONDS });
    const call = { ...deps, actor: context.get('actor'), request: context.req.raw };
    return await handleMessage(context.req.raw, message, {
      callApi: createApiCaller(send, context.req.raw, requestId),
      idle: (seconds) => waitForCaller(call, seconds, async () => undefined),
      caller: { queues: context.get('queues'), scopes: context.get('scopes') },
      requestId,
      log: deps.log,
    });
  },
};

/**
 * Lets AI agents take and finish jobs through MCP tools, served at `/mcp` next to the API.
 *
 * @example leasehold({ jobs, use: [mcp] });
 */
export const mcp: Extension = { routes: [messages] };

/** Rejects a token that has no scopes. It couldn't call any tool, so there is no point in parsing its message. */
function requireAnyScope(scopes: ReadonlySet<string>): void {
  if (SCOPES.some((scope) => scopes.has(scope))) return;
  throw new LeaseholdError('forbidden', `The token needs one of the scopes ${SCOPES.join(', ')}.`);
}

/** Rejects cross-origin browser requests (CSRF). */
function requireOwnOrigin(origin: string | undefined, url: string): void {
  if (origin === undefined || URL.parse(origin)?.host === new URL(url).host) return;
  throw new LeaseholdError('forbidden', 'Cross-origin requests to this path are not allowed.');
}
