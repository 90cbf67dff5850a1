/** An app that adds one job per request, for `npm run bench -- worker-cost`. */
import { leasehold } from '../../../../functions/package/cloudflare.ts';
import { defineJob } from '../../../../functions/package/index.ts';

export { LeaseholdTimer } from '../../../../functions/package/cloudflare.ts';

const runsHere = defineJob({ queue: 'here', type: 'here', run: () => undefined });
const runsElsewhere = defineJob({ queue: 'elsewhere', type: 'elsewhere', run: () => undefined });
const jobs = leasehold({ jobs: [runsHere] });

export default jobs.worker({
  fetch: async (request: Request) =>
    Response.json(await jobs.enqueue(request.url.endsWith('/run') ? runsHere : runsElsewhere)),
});
