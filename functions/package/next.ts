/** `leasehold/next`: jobs in a Next.js app. */
export { leasehold } from '../platforms/next/leasehold.ts';
export type { NextJobs, NextOptions } from '../platforms/next/leasehold.ts';
export type { Running, StartOptions } from '../platforms/node/leasehold.ts';
export type { Visitor } from '../http/route.ts';
