/** `leasehold/node`: jobs in a server process. */
export { leasehold } from '../platforms/node/leasehold.ts';
export type { NodeJobs, NodeOptions, Running, StartOptions } from '../platforms/node/leasehold.ts';
export type { Visitor } from '../http/route.ts';
