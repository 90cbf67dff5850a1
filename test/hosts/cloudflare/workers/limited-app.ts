/** The Worker of `npm run bench -- limits`. */
import { env } from 'cloudflare:workers';

import { leasehold } from '../../../../functions/package/cloudflare.ts';
import { createApp, type AppSettings } from '../../../bench/limits/app.ts';

export { LeaseholdTimer } from '../../../../functions/package/cloudflare.ts';

const app = createApp(JSON.parse((env as { APP_SETTINGS: string }).APP_SETTINGS) as AppSettings);
const jobs = leasehold(app.options);

export default jobs.worker({ fetch: (request: Request) => app.handle(jobs, request) });
