/** `leasehold/serverless`: runs jobs on any host that has `fetch` and `waitUntil`. */
export { leasehold } from '../platforms/serverless/leasehold.ts';
export type { ServerlessJobs, ServerlessOptions } from '../platforms/serverless/leasehold.ts';
export type { Running, StartOptions } from '../app/resident.ts';
export type { Visitor } from '../http/visitor.ts';
export type { NodeHandler } from '../platforms/node/handler.ts';
export type { ChooseDatabase, PgPool } from '../platforms/node/pg.ts';
