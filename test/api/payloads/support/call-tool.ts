import { createApp } from '../../../../functions/http/app.ts';
import type { TestApp } from '../../../support/app.ts';

export interface ToolResult {
  readonly isError?: boolean;
  readonly structuredContent: Readonly<Record<string, unknown>>;
}

/** Calls one MCP tool with a plain request. */
export async function callTool(app: TestApp, name: string, input: object): Promise<ToolResult> {
  const key = name === 'enqueue' && { idempotency_key: crypto.randomUUID() };
  const request = await app.request('POST', '/mcp', {
    headers: { accept: 'application/json, text/event-stream' },
    body: {
      jsonrpc: '2.0',
      id: 1,
      method: 'tools/call',
      params: { name, arguments: { ...key, ...input } },
    },
  });
  const response = await createApp(app.deps()).fetch(request);
  // The message may come as a server-sent event.
  const [json = ''] = /\{.*\}/.exec(await response.text()) ?? [];
  return (JSON.parse(json) as { result: ToolResult }).result;
}
