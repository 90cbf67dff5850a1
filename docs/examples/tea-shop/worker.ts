/** The app of `npm start`: a tea shop, with the chat of docs/examples/support-agent. */
import { apiDocs } from 'leasehold/api-docs';
import { leasehold } from 'leasehold/cloudflare';
import { mcp } from 'leasehold/mcp';
import { metrics } from 'leasehold/metrics';
import { publisher } from 'leasehold/relay';

import { chat, createRoutes } from '../support-agent/src/chat.ts';
import { awardPoints, receiveEvent } from './loyalty.ts';
import { SHOP_JOBS, SHOP_LIMITS } from './shop.ts';

export { LeaseholdTimer } from 'leasehold/cloudflare';

/** In place of a broker, the outbox's relay hands each event straight to its consumer. */
const toLoyalty = publisher((message, { env }): Promise<void> => receiveEvent(jobs, message, env));

const jobs = leasehold({
  name: 'shop',
  jobs: [...SHOP_JOBS, awardPoints, chat.job],
  limits: SHOP_LIMITS,
  queues: {
    stock: { backoff: { initial: '2 s', max: '1 min' } },
    // The task board. The timeout is how long a person or an agent may hold a task, and the sla how long one may wait.
    // Without a backoff, the next agent can take a failed task at once.
    support: { delivery: 'pull', timeout: '1 h', sla: '24 h', backoff: { initial: '0 s' } },
  },
  use: [apiDocs, mcp, metrics, toLoyalty],
});

export default jobs.worker(createRoutes(jobs));
