/** Replaces `leasehold/cloudflare` outside of Workers, so that tests running in Node can import the file that mounts the jobs. */
export { leasehold, NoTimer as LeaseholdTimer } from '../platforms/cloudflare/leasehold.ts';
export type {
  CloudflareJobs,
  CloudflareOptions,
  WorkerApp,
  WorkerWithJobs,
} from '../platforms/cloudflare/leasehold.ts';
export type { Visitor } from '../http/visitor.ts';
