import { leasehold } from 'leasehold/cloudflare';

import { chat, createRoutes } from './chat.ts';

export { LeaseholdTimer } from 'leasehold/cloudflare';

const jobs = leasehold({ jobs: [chat.job] });

export default jobs.worker(createRoutes(jobs));
