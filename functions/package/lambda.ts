/** `leasehold/lambda`: runs jobs on AWS Lambda. */
export { leasehold } from '../platforms/aws/leasehold.ts';
export type { LambdaJobs, LambdaOptions } from '../platforms/aws/leasehold.ts';
export type { Visitor } from '../http/visitor.ts';
export type { LambdaContext, StreamHandler } from '../platforms/aws/http.ts';
export type { LambdaExtension } from '../platforms/aws/settings.ts';
export type { ChooseDatabase, PgPool } from '../platforms/node/pg.ts';
