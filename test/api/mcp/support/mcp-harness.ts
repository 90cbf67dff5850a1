import { createApp } from '../../../../functions/http/app.ts';
import { SCOPES } from '../../../../shared/lib/names.ts';
import { createAppHarness, signToken } from '../../../support/app-harness.ts';
import type { AppHarness, HarnessOptions } from '../../../support/app-harness.ts';
import { serveFetch } from '../../../support/loopback-server.ts';
import type { Agent } from './agent.ts';
import { connectAgent } from './connect-agent.ts';
import type { Era } from './connect-agent.ts';

export interface AgentOptions {
  /** Scopes of the token. Default: all. */
  readonly scope?: string;
  readonly queues?: readonly string[];
  readonly era?: Era;
}

/** The app behind a real socket, and agents that connect to it with the SDK. */
export interface McpHarness {
  readonly app: AppHarness;
  readonly url: string;
  /** Every request that arrived, such as `POST /mcp`. */
  readonly requests: string[];
  /** Connects an agent. `name` is the subject of its token. */
  agent(name: string, options?: AgentOptions): Promise<Agent>;
  close(): Promise<void>;
}

export async function createMcpHarness(options: HarnessOptions = {}): Promise<McpHarness> {
  const app = await createAppHarness(options);
  const requests: string[] = [];
  const server = await serveFetch((request) => {
    const { pathname, search } = new URL(request.url);
    requests.push(`${request.method} ${pathname}${search}`);
    return createApp(app.deps()).fetch(request);
  });
  const url = server.url('');
  const agents: Agent[] = [];
  return {
    app,
    url,
    requests,
    agent: async (name, { scope = SCOPES.join(' '), queues, era } = {}) => {
      const token = await signToken(scope, { subject: name, queues });
      const agent = await connectAgent(`${url}/mcp`, token, era);
      agents.push(agent);
      return agent;
    },
    close: async () => {
      await Promise.all(agents.map((agent) => agent.close()));
      await server.close();
      await app.close();
    },
  };
}
