import { app } from './app.ts';
import { jobs } from './webhooks.ts';

export default jobs.worker(app);
export { LeaseholdTimer } from 'leasehold/cloudflare'; // wakes your Worker when a job is due
