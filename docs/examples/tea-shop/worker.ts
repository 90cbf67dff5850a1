/** The app of `npm start`: a tea shop, with the chat of docs/examples/support-agent. */
import { apiDocs } from 'leasehold/api-docs';
import { leasehold } from 'leasehold/cloudflare';
import { mcp } from 'leasehold/mcp';
import { metrics } from 'leasehold/metrics';

import { chat, createRoutes } from '../support-agent/src/chat.ts';
import { SHOP_JOBS, SHOP_LIMITS } from './shop.ts';

export { LeaseholdTimer } from 'leasehold/cloudflare';

const jobs = leasehold({
  name: 'shop',
  jobs: [...SHOP_JOBS, chat.job],
  limits: SHOP_LIMITS,
  queues: { stock: { backoff: { initial: '2 s', max: '1 min' } } },
  use: [apiDocs, mcp, metrics],
});

export default jobs.worker(createRoutes(jobs));
