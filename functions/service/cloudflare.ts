import { createJsonLogger } from '../app/logger.ts';
import { leasehold } from '../package/cloudflare.ts';
import { OPTIONS } from './options.ts';

export { LeaseholdTimer } from '../package/cloudflare.ts';

/** Leasehold as a standalone service on Cloudflare, with just the dashboard, the HTTP API and the built-in jobs. */
const jobs = leasehold({ ...OPTIONS, logger: createJsonLogger() });

export default jobs.worker();
