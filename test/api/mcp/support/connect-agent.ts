import { Client, StreamableHTTPClientTransport } from '@modelcontextprotocol/client';

import { Agent } from './agent.ts';

/** The current protocol, or the one until 2025, which starts with a handshake. */
export type Era = '2026-07-28' | 'legacy';

/**
 * Connects an agent with the client of the SDK.
 *
 * @param url address of `/mcp` in the deployment
 */
export async function connectAgent(
  url: string,
  token: string,
  era: Era = '2026-07-28',
): Promise<Agent> {
  const mode = era === 'legacy' ? era : { pin: era };
  const client = new Client(
    { name: 'test-agent', version: '1.0.0' },
    { versionNegotiation: { mode } },
  );
  const transport = new StreamableHTTPClientTransport(new URL(url), {
    requestInit: { headers: { authorization: `Bearer ${token}` } },
  });
  await client.connect(transport);
  return new Agent(client);
}
