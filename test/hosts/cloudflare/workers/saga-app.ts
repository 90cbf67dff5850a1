/** The Worker of `npm run prove -- sagas --workerd`. */
import { env } from 'cloudflare:workers';

import { leasehold } from '../../../../functions/package/cloudflare.ts';
import { createLiveApp } from '../../../proofs/sagas/live-app.ts';

export { LeaseholdTimer } from '../../../../functions/package/cloudflare.ts';

const app = createLiveApp((env as { BANK_URL: string }).BANK_URL);
const jobs = leasehold(app.options);

export default jobs.worker({ fetch: (request: Request) => app.handle(jobs, request) });
