/** The app of `npm start`: a tea shop, with the page and the agent of docs/examples/support-agent. */
import { apiDocs } from 'leasehold/api-docs';
import { leasehold } from 'leasehold/cloudflare';
import { mcp } from 'leasehold/mcp';
import { metrics } from 'leasehold/metrics';

import { assistant } from '../support-agent/src/agent.ts';
import { createRoutes } from '../support-agent/src/routes.ts';
import { SHOP_JOBS } from './shop.ts';

export { LeaseholdClock } from 'leasehold/cloudflare';

const jobs = leasehold({
  name: 'shop',
  jobs: [...SHOP_JOBS, assistant],
  use: [apiDocs, mcp, metrics],
});

export default jobs.worker(createRoutes(jobs));
