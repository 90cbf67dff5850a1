import { afterAll, beforeEach } from 'vitest';

import { createApp } from '../../../../functions/http/app.ts';
import { SCOPES } from '../../../../shared/lib/names.ts';
import { signToken } from '../../../support/app.ts';
import type { TestApp } from '../../../support/app.ts';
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
export interface AppWithAgents {
  readonly app: TestApp;
  readonly url: string;
  /** Every request that arrived, such as `POST /mcp`. */
  readonly requests: string[];
  /** Connects an agent. `name` is the subject of its token. */
  agent(name: string, options?: AgentOptions): Promise<Agent>;
}

/** Lets agents connect to the app of `useApp`. */
export async function withAgents(app: TestApp): Promise<AppWithAgents> {
  const requests: string[] = [];
  const server = await serveFetch((request) => {
    const { pathname, search } = new URL(request.url);
    requests.push(`${request.method} ${pathname}${search}`);
    return createApp(app.deps()).fetch(request);
  });
  const url = server.url('');
  const agents: Agent[] = [];
  afterAll(async () => {
    await Promise.all(agents.map((agent) => agent.close()));
    await server.close();
  });
  beforeEach(() => void requests.splice(0));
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
  };
}
