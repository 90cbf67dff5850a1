/** `leasehold/cloudflare`: runs jobs in a Cloudflare Worker. */
export { leasehold } from '../platforms/cloudflare/leasehold.ts';
export type {
  CloudflareJobs,
  CloudflareOptions,
  WorkerApp,
  WorkerWithJobs,
} from '../platforms/cloudflare/leasehold.ts';
export { LeaseholdTimer } from '../platforms/cloudflare/timer.ts';
export type { Visitor } from '../http/visitor.ts';
