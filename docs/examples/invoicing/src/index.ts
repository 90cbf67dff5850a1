import { app } from './app';
import { jobs } from './jobs';

export default jobs.worker(app);
export { LeaseholdTimer } from 'leasehold/cloudflare'; // wakes your Worker when a job is due
