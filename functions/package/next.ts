/** `leasehold/next`: runs jobs in a Next.js app. */
export { leasehold } from '../platforms/serverless/next.ts';
export type { NextJobs } from '../platforms/serverless/next.ts';
export type { ServerlessOptions } from '../platforms/serverless/leasehold.ts';
export type { Running, StartOptions } from '../app/resident.ts';
export type { Visitor } from '../http/visitor.ts';
export type { NodeHandler } from '../platforms/node/handler.ts';
export type { ChooseDatabase, PgPool } from '../platforms/node/pg.ts';
