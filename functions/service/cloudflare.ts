import { webClock } from '../../shared/lib/web-ports.ts';
import { createJsonLogger } from '../logger.ts';
import { apiDocs } from '../package/api-docs.ts';
import { leasehold } from '../package/cloudflare.ts';
import { mcp } from '../package/mcp.ts';
import { metrics } from '../package/metrics.ts';
import { nats } from '../package/nats.ts';
import { relay } from '../package/relay.ts';
import { JOBS } from './all-jobs.ts';

export { LeaseholdClock } from '../package/cloudflare.ts';

/** Leasehold as a service of its own, on Cloudflare: nothing but the board, the HTTP API and a few ready jobs. */
const jobs = leasehold({
  jobs: JOBS,
  path: '/',
  use: [apiDocs, mcp, metrics, nats, relay],
  logger: createJsonLogger(webClock),
});

export default jobs.worker();
