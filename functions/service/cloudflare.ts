import { createJsonLogger } from '../app/logger.ts';
import { leasehold } from '../package/cloudflare.ts';
import { OPTIONS } from './options.ts';

export { LeaseholdTimer } from '../package/cloudflare.ts';

/** Leasehold as a service of its own, on Cloudflare: nothing but the dashboard, the HTTP API and a few ready jobs. */
const jobs = leasehold({ ...OPTIONS, logger: createJsonLogger() });

export default jobs.worker();
