import { leasehold } from 'leasehold/cloudflare';

import { assistant } from './agent.ts';
import { createRoutes } from './routes.ts';

export { LeaseholdClock } from 'leasehold/cloudflare';

const jobs = leasehold({ jobs: [assistant] });

export default jobs.worker(createRoutes(jobs));
