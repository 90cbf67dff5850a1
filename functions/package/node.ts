/** `leasehold/node`: runs jobs in a long-running server process. */
export { leasehold } from '../platforms/node/leasehold.ts';
export type { NodeJobs, NodeOptions } from '../platforms/node/leasehold.ts';
export type { Running, StartOptions } from '../app/resident.ts';
export type { Visitor } from '../http/visitor.ts';
export type { NodeHandler } from '../platforms/node/handler.ts';
export type { ChooseDatabase, PgPool } from '../platforms/node/pg.ts';
